package replica

import (
	"errors"
	"fmt"

	"pipelinedht/partition"
)

// Ready is work that the caller of the Node may do at once: send the Control messages, deliver the Answers,
// start the Jobs, propose the Changes, and call Node.Resolved when their outcome is known.
type Ready struct {
	Control   []Outbound // beacons, grants and other messages that do not wait for the rest
	Responses []Response
	Jobs      []Job
	Changes   []partition.Change
	// Committed has the new committed entries of partitions that are watched (Node.Watch), in the order of
	// each log.
	Committed []CommittedEntry
	// Dropped has the replicas that this node has had removed from in-sync sets, once for each partition. It is
	// only for the log.
	Dropped  []DroppedReplica
	Messages bool // Node.Messages has something
	Writes   bool // Node.Writes has something
}

// CommittedEntry is an entry that was committed. It is shared, so it must not be changed.
type CommittedEntry struct {
	Partition partition.ID
	Entry     *partition.Entry
}

// Outbound is a message to another node. Messages to one node on one lane keep their order.
type Outbound struct {
	To      partition.NodeID
	Lane    partition.Lane
	Message Message
}

// Write is a change of one copy's stored state. Writes are stored in the order given, each one completely or
// not at all. One batch of the store may have any number of them.
type Write struct {
	Partition partition.ID
	// Drop deletes the copy: data, log, metadata. Nothing else is set then.
	Drop bool
	// Entries are put into data and log.
	Entries []partition.Entry
	// Chunk is a piece of a transfer that must be stored. Missing is the part that the copy lacks afterwards;
	// nil: nothing.
	Chunk   *Chunk
	Missing *partition.Missing
	// Commit is the commit sequence that is stored with the batch. A write may have nothing else.
	Commit partition.Seq
	// Trim, if above 0, cuts log records up to and including it. Keep says what remains of them.
	Trim partition.Seq
	Keep Keep

	copy   *localCopy       // the copy that it changes; nil for a Drop
	resets int              // of that copy, when the write was made
	last   partition.Seq    // where the copy's log ends after it
	from   partition.NodeID // the node that gets the acknowledgement of the chunk; 0: none
}

// Ticket names a client's call that waits for an Answer.
type Ticket uint64

// Response ends a client's call.
type Response struct {
	Ticket  Ticket
	Outcome partition.Outcome
	Record  partition.KeyState // of a read that waited for a write
	// Err is nil, or one of partition's errors; ErrRetry: call again.
	Err error
}

// JobKind says what the caller must read from the store.
type JobKind uint8

const (
	// JobTransfer: open a view of the copy and build the first chunk of a transfer. Result: Chunk.
	JobTransfer JobKind = iota + 1
	// JobNextChunk: build the next chunk of that transfer. Result: Chunk.
	JobNextChunk
	// JobCancel: close that transfer's view. No result.
	JobCancel
	// JobKeys: list the keys of the log records after After, each once. Result: Keys.
	JobKeys
	// JobLog: list all log records, oldest first. Result: Records.
	JobLog
	// JobRescue: write this copy's records after After (with Reset: all of them) into the partition again, as
	// imports. The job ends when all are written. No result.
	JobRescue
)

// Job asks the caller to read from the store, because a Node does no I/O. A job sees at least every Write
// that was stored before it was issued. Its result goes to Node.JobDone.
type Job struct {
	Kind      JobKind
	Partition partition.ID
	Term      partition.Term
	Transfer  uint64 // number of the transfer; JobKeys: number of the Query
	To        partition.NodeID
	Reset     bool              // JobTransfer, JobRescue: the whole copy
	Whole     bool              // JobTransfer: everything in one chunk
	Urgent    bool              // JobTransfer, JobNextChunk: it must not be slowed; see transfer.isUrgent
	After     partition.EntryID // JobTransfer, JobKeys, JobRescue
	Keys      [][]byte          // JobTransfer: keys to send in addition to those of the records
	Tail      partition.Seq     // JobTransfer: if the receiver begins a new log, it needs the records after this one
	Snapshots int               // JobTransfer: begun before to that replica, since it was last in sync
}

// errLogCut fails a transfer of a recovery, which has no use for a snapshot. The primary then begins another one.
var errLogCut = errors.New("the log has been cut meanwhile")

// Head returns the head of the job's transfer, without its records. pos is where the stored replica stands. Only
// the store knows how far its log reaches back, so a delta may become a snapshot here.
func (j *Job) Head(pos partition.Position) (*partition.TransferHead, error) {
	h := &partition.TransferHead{After: j.After, Position: pos}
	switch {
	case !j.Reset && j.After.Seq+1 >= pos.LogStart:
		return h, nil
	case j.Whole:
		return nil, fmt.Errorf("%w: it starts at %d, %s is wanted", errLogCut, pos.LogStart, j.After)
	case !j.Reset && j.After.Seq+1 >= pos.History().LogStart:
		h.Since = j.After
	default:
		h.Reset = true
	}
	h.After, _ = pos.IDAt(max(pos.LogStart-1, min(j.Tail, pos.Commit)))
	return h, nil
}

// JobResult is the result of a Job; see JobKind. With Err there is no result.
type JobResult struct {
	Chunk   *Chunk
	Keys    [][]byte
	Records []partition.LogRecord
	Err     error
}

const (
	// largeEntry is the default of Config.LargeEntry, and also its upper limit.
	largeEntry = 128 << 10
	// appendBytes is the size of the entries in an AppendBatch above which it accepts no more. The last one
	// may be almost as large as largeEntry. So the message fits the Small lane, which takes 1 MiB.
	appendBytes = 512 << 10
	// maxAcks limits an AckBatch, so that it fits the Control lane.
	maxAcks = 4096
)

// output collects the work for the caller. It sends as few messages as possible to each node. If 500
// partitions are written at the same time, each node gets one message, not 500.
type output struct {
	ready    Ready
	messages []Outbound
	writes   []Write
	appends  map[line]*appendsTo            // those in messages to which more entries can be added
	acks     map[partition.NodeID]*AckBatch // the same
}

// line is one lane to one node.
type line struct {
	to   partition.NodeID
	lane partition.Lane
}

type appendsTo struct {
	message *AppendBatch
	bytes   int // of its entries
}

// takeMessages returns the messages that must be sent, and forgets them.
func (o *output) takeMessages() []Outbound {
	m := o.messages
	o.messages = nil
	clear(o.appends)
	clear(o.acks)
	return m
}

func (o *output) answer(a Response) { o.ready.Responses = append(o.ready.Responses, a) }

func (o *output) job(j Job) { o.ready.Jobs = append(o.ready.Jobs, j) }

func (o *output) write(w Write) { o.writes = append(o.writes, w) }

// send queues a message. Control messages are sent at once, the others together with the other messages for
// that node.
func (o *output) send(to partition.NodeID, lane partition.Lane, m Message) {
	if lane == partition.Control {
		o.sendNow(to, lane, m)
		return
	}
	o.messages = append(o.messages, Outbound{to, lane, m})
}

// sendNow sends a message at once, whatever its lane.
func (o *output) sendNow(to partition.NodeID, lane partition.Lane, m Message) {
	o.ready.Control = append(o.ready.Control, Outbound{to, lane, m})
}

// sendAppend queues entries of the given size, together with entries of other partitions.
func (o *output) sendAppend(to partition.NodeID, lane partition.Lane, a Append, bytes int) {
	l := line{to, lane}
	open := o.appends[l]
	if open == nil || open.bytes+bytes > appendBytes+largeEntry {
		open = &appendsTo{message: &AppendBatch{}}
		o.appends[l] = open
		o.send(to, lane, open.message)
	}
	open.message.Appends = append(open.message.Appends, a)
	open.bytes += bytes
}

// sendLarge queues a message that travels alone on the Bulk lane. Messages that are queued later stay behind
// it.
func (o *output) sendLarge(to partition.NodeID, m *AppendBatch) {
	delete(o.appends, line{to, partition.Bulk})
	o.send(to, partition.Bulk, m)
}

// sendAck queues an acknowledgement. Acknowledgements travel together, and on the Control lane, because they
// are short, and clients wait for them.
func (o *output) sendAck(to partition.NodeID, a Ack) {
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
func (o *output) sendChunkAck(to partition.NodeID, m *ChunkAck) {
	delete(o.acks, to)
	o.messages = append(o.messages, Outbound{to, partition.Control, m})
}
