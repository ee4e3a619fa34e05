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
	limit    int // rpc.Poll.Bytes

	wg   sync.WaitGroup
	slow []*slowRead
}

// slowRead is a read that runs in the background.
type slowRead struct {
	part   *rpc.Part
	before rpc.Part // the part without this change and later ones
	change rpc.Change
	err    error
}

// endPart takes the read's change, and all later ones, out of its part.
func (s *slowRead) endPart(state rpc.PartState) {
	s.part.Changes = s.part.Changes[:len(s.before.Changes)]
	s.part.At = s.before.At
	s.part.Moved = s.before.Moved
	s.part.State = state
}

// maxValue returns the size above which a value is left out. It is then fetched when the client is sent it.
func (r *valueReader) maxValue() int { return min(max(r.limit, maxEagerValue), maxListedValue) }

// read returns the next change of a part, or a placeholder that finish replaces.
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
		res, s.err = r.executor.readCommitted(r.caller, r.routes, s.before.Partition, rec.Key, r.maxValue())
		if s.err == nil {
			s.change, s.err = r.changeOf(rec, res)
		}
	})
}

// changeOf copies a result, and closes it.
func (r *valueReader) changeOf(rec partition.LogRecord, res partition.Result) (rpc.Change, error) {
	listed := listedOf(rec.Key, res.Record, res.TTL, r.maxValue())
	change := rpc.Change{Deleted: !res.Found, Listed: listed, Seq: rec.ID.Seq}
	return change, res.Close()
}

// finish waits for the slow reads. A part ends before the first one that has failed or does not fit. They have the limit
// to themselves, since the keys behind one must not crowd it out.
func (r *valueReader) finish() {
	r.wg.Wait()

	size := 0
	for _, s := range r.slow {
		i := len(s.before.Changes)
		if i >= len(s.part.Changes) {
			continue // the part has ended earlier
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
