package host

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

const (
	// countKeys is how many records a primary looks at for one response. Other listings may wait meanwhile.
	countKeys = 32 << 10
	// countAhead and countBytes limit one reading, in records and in bytes of keys.
	countAhead, countBytes = 1024, 1 << 20
)

// count counts keys of partitions for which this node is primary. It reads them as a listing does, so it counts
// exactly those that would be listed. It returns an error only if it has got no further.
func (ls *listings) count(by rpc.Caller, at *router.Routes, q *rpc.Count) error {
	if err := at.CheckPartitions(q.Partitions...); err != nil {
		return err
	}
	ctx, cancel := by.WithTimeout(ls.primary.cfg.Timeout)
	defer cancel()
	if ls.working.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: too many listings", partition.ErrUnavailable)
	}
	defer ls.working.Release(1)
	for lookedAt, begun := 0, time.Now(); q.Finished < len(q.Partitions) && lookedAt < countKeys && time.Since(begun) < pageTime; {
		l := partition.Listing{Partitions: q.Partitions[q.Finished:][:1], Prefix: q.Prefix, Bytes: countBytes}
		s := merge.Stream{Partition: l.Partitions[0], After: q.Resume, ReadAhead: countAhead}
		if len(q.Resume) == 0 {
			s.After = q.After
		}
		records, err := ls.readPartition(by, at, &l, &s)
		switch {
		case err != nil && lookedAt == 0:
			return err
		case err != nil:
			return nil
		case s.Done:
			q.Finished++
		}
		q.Keys, q.Resume = q.Keys+len(s.Items), s.After
		lookedAt += seekKeys + records
	}
	return nil
}
