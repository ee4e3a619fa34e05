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
	// maxCountScanned limits the records scanned for one response, because other listings may be waiting.
	maxCountScanned = 32 << 10
	// countReadKeys and countReadBytes limit one read, in records and in bytes of keys.
	countReadKeys, countReadBytes = 1024, 1 << 20
)

// count counts keys in partitions of which this node is primary. It reads them as a listing does, so it counts exactly
// those that would be listed. It returns an error only if it has made no progress.
func (ls *listings) count(caller rpc.Caller, routes *router.Routes, req *rpc.Count) error {
	if err := routes.CheckPartitions(req.Partitions...); err != nil {
		return err
	}
	ctx, cancel := caller.WithTimeout(ls.timeout)
	defer cancel()
	blocked := ls.executor.awaitIntents(caller, routes, req.Partitions, keyRange{req.Prefix, (&partition.Listing{Prefix: req.Prefix}).End()})
	if ls.workers.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: too many listings", partition.ErrUnavailable)
	}
	defer ls.workers.Release(1)
	scanned := 0
	start := time.Now()
	for req.Finished < len(req.Partitions) && scanned < maxCountScanned && time.Since(start) < pageTimeout {
		l := partition.Listing{Partitions: req.Partitions[req.Finished:][:1], Prefix: req.Prefix, Bytes: countReadBytes}
		s := merge.Stream{Partition: l.Partitions[0], After: req.Resume, ReadAhead: countReadKeys}
		if len(req.Resume) == 0 {
			s.After = req.After
		}
		records := 0
		err := blocked[s.Partition]
		if err == nil {
			records, err = ls.readPartition(caller, routes, &l, &s)
		}
		switch {
		case err != nil && scanned == 0:
			return err
		case err != nil:
			return nil
		case s.Done:
			req.Finished++
		}
		req.Keys += len(s.Items)
		req.Resume = s.After
		scanned += seekCost + records
	}
	return nil
}
