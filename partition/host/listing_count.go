package host

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

const (
	// maxCountScanned limits the records scanned for one response, because other listings may be waiting.
	maxCountScanned = 32 << 10
	// countReadKeys and countReadBytes limit the number of records and the total key size of one partition read.
	countReadKeys, countReadBytes = 1024, 1 << 20
)

// count counts the keys in partitions where this node is the primary. It shares the listing's read path, so it counts
// exactly the keys that would be listed. It returns an error only if it has made no progress.
func (ls *listings) count(caller rpc.Caller, routes *router.Routes, req *rpc.Count) error {
	l := partition.Listing{
		Partitions: req.Partitions, Prefix: req.Prefix, From: req.From, After: req.After, Before: req.Before,
		Bytes: countReadBytes, KeysOnly: true,
	}
	r, err := ls.newPageReader(caller, routes, &l, req.LedAt)
	if err != nil {
		return err
	}

	req.Partitions = l.Partitions
	if r == nil {
		req.Finished = len(req.Partitions)
		return nil
	}
	defer r.close()

	if len(req.Resume) > 0 {
		return r.countPartitions(req)
	}

	index, err := r.openIndex()
	switch {
	case err != nil:
		return err
	case index == nil || len(r.refused) > 0:
		return r.countPartitions(req)
	case index.stream.Done:
		req.Finished = len(req.Partitions)
	case req.LedAt == 0: // the request names its partitions, so it can resume only partition by partition
		return r.countPartitions(req)
	default:
		req.After = index.stream.After
	}
	req.Keys = len(index.stream.Items)
	return nil
}

// countPartitions counts keys without the key index, by scanning one partition after another. It stops at the scan or
// time limit, and records in req where to resume.
func (r *pageReader) countPartitions(req *rpc.Count) error {
	if err := r.acquireWorker(); err != nil {
		return err
	}

	r.scanned = 0
	start := time.Now()
	for req.Finished < len(req.Partitions) && !r.hasReachedLimit(maxCountScanned, start) {
		isFirstRead := r.scanned == 0
		s := merge.Stream{Partition: req.Partitions[req.Finished], After: req.Resume, ReadAhead: countReadKeys}
		if len(req.Resume) == 0 {
			s.After = req.After
		}

		err := r.refused[s.Partition]
		if err == nil {
			err = r.readPartition(&s, countReadBytes)
		}
		switch {
		case err != nil && isFirstRead:
			return err
		case err != nil:
			return nil
		case s.Done:
			req.Finished++
		}

		req.Keys += len(s.Items)
		req.Resume = s.After
	}
	return nil
}
