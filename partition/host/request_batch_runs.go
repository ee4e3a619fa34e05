package host

import (
	"bytes"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

// A run is a sequence of a batch's writes to one partition, in key order. Imports and restores send long runs, and a
// primary sorts every batch, so that any client's writes form runs if they share partitions. Each write of a run has its
// own operation ID, checks, log entry and outcome, and is retried like any other. A run saves work around that:
//
//   - One scan replaces the lookups of a restore (readRun).
//   - The core queues one replica.Write for it, and sends each follower one Append.
//   - The store inserts its log records and its data as two ascending sequences (storage.Batch.AppendAll).

const (
	// minScannedRun is the length from which a scan is cheaper than a lookup of each key.
	minScannedRun = 8
	// maxScannedPerKey ends the scan of a range in which most records belong to other keys.
	maxScannedPerKey = 4
)

// sortIntoRuns sorts writes by partition and key. Their keys are distinct, so the order changes no outcome.
func sortIntoRuns(routes *router.Routes, writes []*partition.Request) {
	type placed struct {
		partition partition.ID
		write     *partition.Request
	}
	order := make([]placed, len(writes))
	for i, w := range writes {
		order[i] = placed{routes.PartitionOf(w.Op.Key), w}
	}

	slices.SortFunc(order, func(a, b placed) int {
		if a.partition != b.partition {
			return int(a.partition) - int(b.partition)
		}
		return bytes.Compare(a.write.Op.Key, b.write.Op.Key)
	})
	for i := range order {
		writes[i] = order[i].write
	}
}

// readRuns fills in seen for the long runs of restores among the sorted writes, as far as that is cheap.
//
// Other writes keep their lookups. Their keys may lie far apart, and a scan would have to step over every deleted key in
// between. A backup holds all keys of the range that it covers.
func (ex *executor) readRuns(routes *router.Routes, writes []*partition.Request, seen []replica.Lookup) {
	for start, end := 0, 0; start < len(writes); start = max(end, start+1) {
		p := routes.PartitionOf(writes[start].Op.Key)
		for end = start; end < len(writes) && writes[end].Op.Kind == partition.OpRestore && routes.PartitionOf(writes[end].Op.Key) == p; {
			end++
		}
		if end-start >= minScannedRun {
			ex.readRun(p, writes[start:end], seen[start:end])
		}
	}
}

// readRun is like readForWrite, for the first keys of a run. It leaves seen unchanged for the keys that the scan has not
// reached, for example because of a corrupt record. Their own lookups report any error.
func (ex *executor) readRun(p partition.ID, run []*partition.Request, seen []replica.Lookup) {
	absent := replica.Lookup{Read: true}
	err := ex.core.query(func(core *replica.Node) error {
		absent.Applied = core.Applied(p) // before the scan, so the scan reflects at least this entry
		return nil
	})
	slot := ex.replicas.slot(p)
	if slot == noSlot || err != nil {
		return
	}

	next := 0 // the first key that the scan has not passed
	budget := maxScannedPerKey * len(run)
	err = ex.store.KeysBetween(slot, run[0].Op.Key, storage.KeyAfter(run[len(run)-1].Op.Key), func(key []byte, rec partition.Record) bool {
		for ; next < len(run) && bytes.Compare(run[next].Op.Key, key) <= 0; next++ {
			seen[next] = absent
			if bytes.Equal(run[next].Op.Key, key) {
				rec.Value, rec.LeftOut = nil, 0
				seen[next].Found, seen[next].Record = true, rec
			}
		}
		budget--
		return budget > 0
	})

	if (err == nil && budget > 0) || failpoint.On(failpoint.TrustPartialScan) {
		for ; next < len(run); next++ {
			seen[next] = absent
		}
	}
}
