package replica

import "pipelinedht/partition"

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

	replica *localReplica    // the copy that it changes; nil for a Drop
	resets  int              // of that copy, when the write was made
	last    partition.Seq    // where the copy's log ends after it
	from    partition.NodeID // the node that gets the acknowledgement of the chunk; 0: none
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
