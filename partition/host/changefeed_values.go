package host

import (
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// valueReader reads the values for one response to a poll. The read of a key that is being written waits for the
// commit. Such reads run in parallel, or a hundred hot keys would delay all watches of a node by a hundred commits.
type valueReader struct {
	executor *executor
	caller   rpc.Caller
	routes   *router.Routes
	limit    int // approximate size limit of the response, in bytes

	wg   sync.WaitGroup
	slow []*slowRead
}

// slowRead is the read of a changed key that could not be served immediately, typically because of a pending write. It
// runs in its own goroutine.
type slowRead struct {
	part   *rpc.Part
	before rpc.Part // state of the part before this change was appended
	change rpc.Change
	err    error
}

// endPart truncates the partition's part of the response just before this read's change, and sets the part's state.
func (s *slowRead) endPart(state rpc.PartState) {
	s.part.Changes = s.part.Changes[:len(s.before.Changes)]
	s.part.At = s.before.At
	s.part.Moved = s.before.Moved
	s.part.State = state
}

// maxValue returns the size above which a value is omitted from the response. An omitted value is fetched when the
// change is sent to the client.
func (r *valueReader) maxValue() int { return min(max(r.limit, maxEagerValue), maxListedValue) }

// read returns the change for a log record. If the key cannot be read immediately, it starts a slow read and returns a
// placeholder, which finish replaces.
func (r *valueReader) read(part *rpc.Part, rec partition.LogRecord) rpc.Change {
	var change rpc.Change
	res, err := r.executor.tryRead(r.routes, part.Partition, rec.Key, r.maxValue())
	if err == nil {
		change, err = r.changeOf(rec, res)
	}
	if err != nil {
		r.startSlowRead(part, rec)
	}
	return change
}

func (r *valueReader) startSlowRead(part *rpc.Part, rec partition.LogRecord) {
	s := &slowRead{part: part, before: *part}
	r.slow = append(r.slow, s)

	r.wg.Go(func() {
		var res partition.Result
		res, s.err = r.executor.repeatRead(r.caller, r.routes, s.before.Partition, rec.Key, r.maxValue(), r.executor.tryReadInTurn(r.caller))
		if s.err == nil {
			s.change, s.err = r.changeOf(rec, res)
		}
	})
}

// changeOf copies res into a change, and closes res.
func (r *valueReader) changeOf(rec partition.LogRecord, res partition.Result) (rpc.Change, error) {
	listed := listedOf(rec.Key, res.Record, res.TTL, r.maxValue())
	change := rpc.Change{Deleted: !res.Found, Listed: listed, Seq: rec.ID.Seq}
	return change, res.Close()
}

// finish waits for the slow reads and fills in their changes. A part is truncated at its first slow read that failed,
// or that comes after the byte limit is reached. Slow reads have their own byte budget, so that later keys in the part
// cannot starve them.
func (r *valueReader) finish() {
	r.wg.Wait()

	size := 0
	for _, s := range r.slow {
		i := len(s.before.Changes)
		if i >= len(s.part.Changes) {
			continue // an earlier slow read already truncated the part
		}

		switch {
		case s.err != nil:
			s.endPart(rpc.Refused)
		case size >= r.limit:
			s.endPart(rpc.Partial)
		default:
			s.part.Changes[i] = s.change
			size += len(s.change.Record.Value)
		}
	}
}
