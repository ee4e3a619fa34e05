package host

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

const (
	sweepInterval    = 5 * time.Second
	sweepPageSize    = 1024 // tombstones that are read at a time
	sweepConcurrency = 16   // tombstones that are removed at a time
)

// sweeper removes the tombstones in the partitions of which this node is primary. While a joining node imports its own
// keys, a delete leaves a tombstone, so that the import does not resurrect the key. Once no node is importing, the
// tombstones are not needed, unless Config.KeepTombstonesUpTo applies.
type sweeper struct {
	self     partition.NodeID
	maxPeers int // tombstones are kept while the cluster has at most this many peers
	store    *storage.Store
	replicas *replicas
	routes   func() *router.Routes
	write    func(context.Context, partition.Op) (partition.Outcome, partition.Info, error)
	logger   *slog.Logger

	swept partition.RingVersion // the ring version of the last complete sweep
}

// sweep removes the remaining tombstones, if the map has changed since the last complete sweep.
func (s *sweeper) sweep(ctx context.Context) {
	routes := s.routes()
	if !routes.Up || routes.Version == s.swept {
		return
	}

	clean := true
	for i := range routes.Rows {
		if s.routes().KeepsTombstones(s.maxPeers) {
			return
		}

		p := partition.ID(i)
		slot := s.replicas.slot(p)
		if slot == noSlot || routes.Rows[p].Primary != s.self {
			continue
		}

		err := s.sweepPartition(ctx, slot)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.replicas.reportCorruption(p, slot, err)
			s.logger.Warn("cannot remove all tombstones: trying again", "partition", p, "error", err)
			clean = false
		}
	}

	if clean {
		s.swept = routes.Version
	}
}

func (s *sweeper) sweepPartition(ctx context.Context, slot storage.Slot) error {
	var after []byte
	for {
		var keys [][]byte
		err := s.store.IndexedTombstones(slot, after, func(key []byte) bool {
			keys = append(keys, bytes.Clone(key))
			return len(keys) < sweepPageSize
		})
		if err != nil || len(keys) == 0 {
			return err
		}

		err = forEachParallel(ctx, sweepConcurrency, keys, func(ctx context.Context, key []byte) error {
			rec, _, closer, err := s.store.Get(slot, key, 0)
			closer.Close()
			if err != nil || !rec.Tombstone {
				return err
			}

			_, _, err = s.write(ctx, partition.Op{Kind: partition.OpSweep, Key: key})
			return err
		})
		if err != nil {
			return err
		}

		after = keys[len(keys)-1]
	}
}
