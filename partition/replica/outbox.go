package replica

import (
	"slices"

	"pipelinedht/partition"
)

const (
	// defaultLargeEntry is the default of Config.LargeEntry, and also its upper limit.
	defaultLargeEntry = 128 << 10
	// maxAppendBytes is a soft limit on the size of the entries in an AppendBatch. A batch may exceed it by
	// defaultLargeEntry and still fit the Small lane's limit of 1 MiB.
	maxAppendBytes = 512 << 10
	// maxAcks limits an AckBatch, so that it fits the Control lane.
	maxAcks = 4096
	// A Write cannot be split between commits, so extendWrite adds only about 1 MiB to it.
	maxMergedEntries, maxMergedEntry = 256, 4 << 10
)

// outbox collects the work for the caller, and batches messages by peer. If 500 partitions are written at the same
// time, each peer gets one message, not 500.
type outbox struct {
	ready    Ready
	messages []Outbound
	writes   []Write
	appends  map[destination]*openBatch     // queued AppendBatches that can still grow
	acks     map[partition.NodeID]*AckBatch // queued AckBatches that can still grow
}

type destination struct {
	to   partition.NodeID
	lane partition.Lane
}

type openBatch struct {
	message *AppendBatch
	bytes   int // total size of the message's entries
}

func (o *outbox) takeMessages() []Outbound {
	m := o.messages
	o.messages = nil
	clear(o.appends)
	clear(o.acks)
	return m
}

func (o *outbox) complete(c Completion) { o.ready.Completions = append(o.ready.Completions, c) }

func (o *outbox) addJob(j Job) { o.ready.Jobs = append(o.ready.Jobs, j) }

func (o *outbox) write(w Write) { o.writes = append(o.writes, w) }

// extendWrite merges w into the newest queued Write, if both append entries to the same replica, and reports whether it has
// done so. A primary accepts a run of writes one by one, but stores and commits them more cheaply together.
func (o *outbox) extendWrite(w *Write) bool {
	if len(o.writes) == 0 || len(w.Entries) != 1 || w.Entries[0].Size() > maxMergedEntry {
		return false
	}
	last := &o.writes[len(o.writes)-1]
	isSameLog := last.replica == w.replica && last.resets == w.resets
	// A trim is journalled before its Write's entries are added, so neither Write may have one.
	if !isSameLog || len(last.Entries) == 0 || len(last.Entries) >= maxMergedEntries || last.Trim != 0 || w.Trim != 0 {
		return false
	}

	if !last.ownsEntries {
		last.Entries = slices.Clip(last.Entries) // the array is shared with the log tail, or with a message
		last.ownsEntries = true
	}
	last.Entries = append(last.Entries, w.Entries...)
	last.Commit, last.last = w.Commit, w.last
	return true
}

// send queues a message for Node.Messages. A message on the Control lane goes into the next Ready instead.
func (o *outbox) send(to partition.NodeID, lane partition.Lane, m Message) {
	if lane == partition.Control {
		o.sendNow(to, lane, m)
		return
	}
	o.messages = append(o.messages, Outbound{to, lane, m})
}

// sendNow bypasses the message queue by putting the message into the next Ready, whatever its lane.
func (o *outbox) sendNow(to partition.NodeID, lane partition.Lane, m Message) {
	o.ready.Control = append(o.ready.Control, Outbound{to, lane, m})
}

// sendAppend queues entries of the given size, batched with those of other partitions.
func (o *outbox) sendAppend(to partition.NodeID, lane partition.Lane, a Append, bytes int) {
	dest := destination{to, lane}
	open := o.appends[dest]
	if open == nil || open.bytes+bytes > maxAppendBytes+defaultLargeEntry {
		open = &openBatch{message: &AppendBatch{}}
		o.appends[dest] = open
		o.send(to, lane, open.message)
	}
	open.message.Appends = append(open.message.Appends, a)
	open.bytes += bytes
}

// sendLarge queues an unbatched message on the Bulk lane. It closes the lane's open batch, so that later entries cannot
// overtake the message.
func (o *outbox) sendLarge(to partition.NodeID, m *AppendBatch) {
	delete(o.appends, destination{to, partition.Bulk})
	o.send(to, partition.Bulk, m)
}

// sendAck queues an acknowledgement. Acks are batched, and take the Control lane because they are short and clients
// wait for them.
func (o *outbox) sendAck(to partition.NodeID, a Ack) {
	open := o.acks[to]
	if open == nil || len(open.Acks) >= maxAcks {
		open = &AckBatch{}
		o.acks[to] = open
		o.messages = append(o.messages, Outbound{to, partition.Control, open})
	}
	open.Acks = append(open.Acks, a)
}

// sendChunkAck queues a ChunkAck behind the queued Acks. Those describe the replica as it was before the transfer. If
// they arrived after the ChunkAck, the primary would count them for entries that the transfer has removed.
func (o *outbox) sendChunkAck(to partition.NodeID, m *ChunkAck) {
	delete(o.acks, to)
	o.messages = append(o.messages, Outbound{to, partition.Control, m})
}
