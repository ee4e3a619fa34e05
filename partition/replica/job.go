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
	// JobNextChunk builds the next chunk of a transfer. Result: Chunk.
	JobNextChunk
	// JobCancel closes a transfer's view. No result.
	JobCancel
	// JobKeys lists the distinct keys of the log records that follow the entry Job.After. Result: Keys.
	JobKeys
	// JobLog lists all log records, oldest first. Result: Records.
	JobLog
	// JobRescue restores records that the partition lost in a disk rollback. It writes back to the partition this
	// replica's records that changed after the entry Job.After, or all records if Snapshot is set. The job ends when
	// they are written. No result.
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
	Urgent      bool              // JobTransfer, JobNextChunk: do not throttle; see transfer.isUrgent
	After       partition.EntryID // start after this entry; for JobIntents, the end of the log
	Keys        [][]byte          // JobTransfer: keys to send even if they have not changed since the entry After
	Tail        partition.Seq     // JobTransfer: a receiver that starts a new log gets the records after Tail
	Snapshots   int               // JobTransfer: snapshots started since the receiver was last in sync
	Overwrites  bool              // JobTransfer: the receiver has data, which is incomplete until the last chunk
	Damaged     bool              // JobTransfer: this replica is known to be corrupt

	PrimaryLog *partition.Position // JobRescue: position of the primary's log
}

// errLogTrimmed means that the log no longer has the records that a recovery transfer needs. Such a transfer cannot
// fall back to a snapshot, so it fails and the primary starts another.
var errLogTrimmed = errors.New("the log has been trimmed in the meantime")

// Head returns the head of the job's transfer, without its records. pos is the position of the stored replica. Only
// the store knows how far back its log reaches, so a delta may become a snapshot here.
func (j *Job) Head(pos partition.Position) (*partition.TransferHead, error) {
	h := &partition.TransferHead{After: j.After, Position: pos}
	switch {
	case !j.Snapshot && j.After.Seq+1 >= pos.LogStart:
		return h, nil
	case j.SingleChunk:
		return nil, fmt.Errorf("%w: it starts at %d, but the entries after %s are needed", errLogTrimmed, pos.LogStart, j.After)
	case !j.Snapshot && j.After.Seq+1 >= pos.History().LogStart:
		h.Since = j.After
	default:
		h.Reset = true
	}

	h.After, _ = pos.IDAt(max(pos.LogStart-1, min(j.Tail, pos.Commit)))
	return h, nil
}

// MustVerify reports whether the caller must check that the whole transfer is readable before it sends chunk c. The
// first chunk makes the receiver give up its replica, which may hold the very keys that are corrupt here. A delta
// deletes nothing and must keep ahead of new writes, so it is verified only if this replica is known to be corrupt.
func (j *Job) MustVerify(c *Chunk) bool {
	return j.Overwrites && c.Head != nil && !c.Last && (c.Head.Reset || j.Damaged)
}

// JobResult is the result of a Job. The JobKind constants say which field each kind of job sets. If Err is set, the
// other fields are invalid.
type JobResult struct {
	Chunk   *Chunk
	Keys    [][]byte
	Records []partition.LogRecord
	Intents []partition.KeyState
	Err     error
}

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
