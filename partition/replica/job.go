package replica

import (
	"errors"
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// JobKind says what the caller must read from the store.
type JobKind uint8

const (
	// JobTransfer opens a view of the replica and builds the first chunk of a transfer. Result: Chunk.
	JobTransfer JobKind = iota + 1
	// JobNextChunk builds the next chunk of that transfer. Result: Chunk.
	JobNextChunk
	// JobCancel closes that transfer's view. No result.
	JobCancel
	// JobKeys lists the distinct keys of the log records after After. Result: Keys.
	JobKeys
	// JobLog lists all log records, oldest first. Result: Records.
	JobLog
	// JobRescue imports this replica's records after After, or with Snapshot all of them, into the partition. It
	// ends when all are written. No result.
	JobRescue
	// JobIntents reads all intents, with their values. Result: Intents.
	JobIntents
)

// Job asks the caller to read from the store, because a Node does no I/O. A job sees at least every Write
// that was stored before it was issued. Its result goes to Node.JobDone.
type Job struct {
	Kind        JobKind
	Partition   partition.ID
	Term        partition.Term
	Transfer    uint64 // number of the transfer; JobKeys: number of the Query
	To          partition.NodeID
	Snapshot    bool              // JobTransfer, JobRescue: all of the data
	SingleChunk bool              // JobTransfer: everything in one chunk
	Urgent      bool              // JobTransfer, JobNextChunk: it must not be throttled; see transfer.isUrgent
	After       partition.EntryID // JobTransfer, JobKeys, JobRescue; JobIntents: the end of the log
	Keys        [][]byte          // JobTransfer: keys to send in addition to those of the records
	Tail        partition.Seq     // JobTransfer: if the receiver starts a new log, it needs the records after this one
	Snapshots   int               // JobTransfer: how many were started for that replica since it was last in sync
	Overwrites  bool              // JobTransfer: the receiver has a copy, which is incomplete from the first chunk to the last
	Damaged     bool              // JobTransfer: this replica is known to be damaged

	PrimaryLog *partition.Position // JobRescue
}

// errLogCut fails a recovery transfer, which cannot fall back to a snapshot. The primary then starts another one.
var errLogCut = errors.New("the log has been cut meanwhile")

// Head returns the head of the job's transfer, without its records. pos is the position of the stored replica. Only
// the store knows how far back its log reaches, so a delta may become a snapshot here.
func (j *Job) Head(pos partition.Position) (*partition.TransferHead, error) {
	h := &partition.TransferHead{After: j.After, Position: pos}
	switch {
	case !j.Snapshot && j.After.Seq+1 >= pos.LogStart:
		return h, nil
	case j.SingleChunk:
		return nil, fmt.Errorf("%w: it starts at %d, %s is wanted", errLogCut, pos.LogStart, j.After)
	case !j.Snapshot && j.After.Seq+1 >= pos.History().LogStart:
		h.Since = j.After
	default:
		h.Reset = true
	}

	h.After, _ = pos.IDAt(max(pos.LogStart-1, min(j.Tail, pos.Commit)))
	return h, nil
}

// MustVerify reports whether the rest of the transfer must prove readable before this chunk is sent. The receiver gives
// its copy up at the first chunk, and may have the very keys that are damaged here. A delta deletes nothing and has to
// outrun the writes, so it is read twice only for a reason.
func (j *Job) MustVerify(c *Chunk) bool {
	return j.Overwrites && c.Head != nil && !c.Last && (c.Head.Reset || j.Damaged)
}

// JobResult is the result of a Job; see JobKind. With Err there is no result.
type JobResult struct {
	Chunk   *Chunk
	Keys    [][]byte
	Records []partition.LogRecord
	Intents []partition.KeyState
	Err     error
}

// JobDone handles the result of a Job.
func (n *Node) JobDone(job Job, result JobResult, now health.Instant) {
	n.setTime(now)
	if job.Kind == JobRescue {
		n.onRescued(job.Partition)
		return
	}

	r := n.replica(job.Partition)
	if r == nil || r.row.Term != job.Term {
		return
	}

	switch job.Kind {
	case JobTransfer, JobNextChunk:
		r.onChunkBuilt(job, result.Chunk, result.Err)
	case JobKeys:
		if result.Err == nil {
			r.onKeysListed(job.Transfer, result.Keys)
		}
	case JobLog:
		if r.primary != nil && r.primary.dedupe.loading {
			r.primary.dedupe.load(result.Records)
		}
	case JobIntents:
		if r.primary != nil && r.primary.phase == recovering {
			r.primary.onIntentsRead(job, result)
		}
	}
}
