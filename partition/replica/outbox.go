package replica

import "pipelinedht/partition"

const (
	// defaultLargeEntry is the default of Config.LargeEntry, and also its upper limit.
	defaultLargeEntry = 128 << 10
	// maxAppendBytes is the size of the entries in an AppendBatch above which it accepts no more. The last one
	// may be almost as large as defaultLargeEntry. So the message fits the Small lane, which takes 1 MiB.
	maxAppendBytes = 512 << 10
	// maxAcks limits an AckBatch, so that it fits the Control lane.
	maxAcks = 4096
)

// outbox collects the work for the caller. It sends as few messages as possible to each node. If 500
// partitions are written at the same time, each node gets one message, not 500.
type outbox struct {
	ready    Ready
	messages []Outbound
	writes   []Write
	appends  map[destination]*openBatch     // those in messages to which more entries can be added
	acks     map[partition.NodeID]*AckBatch // the same
}

// destination is one lane to one node.
type destination struct {
	to   partition.NodeID
	lane partition.Lane
}

type openBatch struct {
	message *AppendBatch
	bytes   int // of its entries
}

// takeMessages returns the messages that must be sent, and forgets them.
func (o *outbox) takeMessages() []Outbound {
	m := o.messages
	o.messages = nil
	clear(o.appends)
	clear(o.acks)
	return m
}

func (o *outbox) respond(a Response) { o.ready.Responses = append(o.ready.Responses, a) }

func (o *outbox) addJob(j Job) { o.ready.Jobs = append(o.ready.Jobs, j) }

func (o *outbox) write(w Write) { o.writes = append(o.writes, w) }

// send queues a message. Control messages are sent at once, the others together with the other messages for
// that node.
func (o *outbox) send(to partition.NodeID, lane partition.Lane, m Message) {
	if lane == partition.Control {
		o.sendNow(to, lane, m)
		return
	}
	o.messages = append(o.messages, Outbound{to, lane, m})
}

// sendNow sends a message at once, whatever its lane.
func (o *outbox) sendNow(to partition.NodeID, lane partition.Lane, m Message) {
	o.ready.Control = append(o.ready.Control, Outbound{to, lane, m})
}

// sendAppend queues entries of the given size, together with entries of other partitions.
func (o *outbox) sendAppend(to partition.NodeID, lane partition.Lane, a Append, bytes int) {
	l := destination{to, lane}
	open := o.appends[l]
	if open == nil || open.bytes+bytes > maxAppendBytes+defaultLargeEntry {
		open = &openBatch{message: &AppendBatch{}}
		o.appends[l] = open
		o.send(to, lane, open.message)
	}
	open.message.Appends = append(open.message.Appends, a)
	open.bytes += bytes
}

// sendLarge queues a message that travels alone on the Bulk lane. Messages that are queued later stay behind
// it.
func (o *outbox) sendLarge(to partition.NodeID, m *AppendBatch) {
	delete(o.appends, destination{to, partition.Bulk})
	o.send(to, partition.Bulk, m)
}

// sendAck queues an acknowledgement. Acknowledgements travel together, and on the Control lane, because they
// are short, and clients wait for them.
func (o *outbox) sendAck(to partition.NodeID, a Ack) {
	open := o.acks[to]
	if open == nil || len(open.Acks) >= maxAcks {
		open = &AckBatch{}
		o.acks[to] = open
		o.messages = append(o.messages, Outbound{to, partition.Control, open})
	}
	open.Acks = append(open.Acks, a)
}

// sendChunkAck queues the acknowledgement of a chunk behind the Acks that wait. Those are about the replica as it
// was before the transfer. Behind the ChunkAck the primary would count them for entries that the transfer removed.
func (o *outbox) sendChunkAck(to partition.NodeID, m *ChunkAck) {
	delete(o.acks, to)
	o.messages = append(o.messages, Outbound{to, partition.Control, m})
}
