package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

// repairInterval is how often the store is repaired. It is short, because corruption can block compactions while writes
// accumulate.
const repairInterval = time.Second

var errInCorruptTable = fmt.Errorf("%w: the replica has data in the corrupt part of an SSTable", storage.ErrCorrupt)

// reportCorruption takes a replica out of service if err, from a read of slot, indicates corruption. Other errors and nil
// are ignored. The reader then retries, and another replica serves it.
func (rs *replicas) reportCorruption(p partition.ID, slot storage.Slot, err error) {
	// If the slot has changed, the corrupt replica has already been dropped.
	if !errors.Is(err, storage.ErrCorrupt) || slot == noSlot || rs.slot(p) != slot {
		return
	}
	isNew := false
	rs.core.do(func(core *replica.Node, _ health.Instant) { isNew = core.ReportCorruption(p) })
	if isNew {
		rs.corruptCount.Add(1)
		rs.logger.Error("a replica is corrupt: it will be rebuilt from another node, unless it is the only in-sync replica",
			"partition", p, "in_sync", rs.currentMap().Rows[p].InSync, "error", err)
	}
}

// failRead handles a store error in a client's read. It reports any corruption, and returns the error for the client:
// partition.ErrOnlyReplicaCorrupt if the only in-sync replica is corrupt, and partition.ErrUnavailable otherwise.
func (rs *replicas) failRead(p partition.ID, slot storage.Slot, err error) error {
	rs.reportCorruption(p, slot, err)

	isOnlyReplica := slices.Equal(rs.currentMap().Rows[p].InSync, []partition.NodeID{rs.self}) && rs.slot(p) == slot
	if isOnlyReplica && errors.Is(err, storage.ErrCorrupt) {
		return fmt.Errorf("%w: see dht status; partition %d: %v", partition.ErrOnlyReplicaCorrupt, p, err)
	}
	return fmt.Errorf("%w: %v", partition.ErrUnavailable, err)
}

// repair marks the replicas that overlap corrupt parts of the store as corrupt, so that they are fetched again from
// other nodes. A later call then removes the corrupt parts.
func (rs *replicas) repair(ctx context.Context) {
	damaged, err := rs.store.Repair(ctx)
	for _, slots := range damaged {
		rs.forEach(ctx, func(slot storage.Slot) error {
			if slots.Contains(slot) {
				return errInCorruptTable
			}
			return nil
		})
	}

	if err != nil && ctx.Err() == nil {
		rs.logger.Warn("cannot repair the store: trying again", "error", err.Error())
		notify.Sleep(ctx, 10*repairInterval)
	}
}

// damage returns the known corruption in the store and in Raft's file.
func (h *Host) damage() storage.Corruption {
	d := h.cfg.Store.Corruption()
	d.Files += h.scrubber.raftCorruptCount.Load()
	if err := h.scrubber.raftCorruption.Load(); err != nil {
		d.Err = cmp.Or(d.Err, *err)
	}
	return d
}

// exitIfWritesBlocked stops the node if corruption blocks its writes and the cluster can operate without it. While the
// cluster still needs the node, the node behaves as if its disk were full. Other corruption is only reported: nodes
// decide independently, so they could all exit at once and fail to restart.
func (h *Host) exitIfWritesBlocked(context.Context) {
	damage := h.cfg.Store.Corruption()
	if h.isBlocked.Swap(damage.BlocksWrites) != damage.BlocksWrites {
		h.updateFull()
	}

	routes := h.router.Routes()
	if !damage.BlocksWrites || !routes.Up {
		return
	}

	var suspects []partition.NodeID
	h.core.do(func(core *replica.Node, now health.Instant) { suspects = core.Suspects(now) })
	if len(suspects) == 0 && canOperateWithout(routes.Map, h.cfg.Self) {
		h.fail(damage.Err)
	}
}

// canOperateWithout reports whether, without node, Raft keeps its quorum and every partition has enough replicas for writes. The
// map does not list the Raft voters, so canOperateWithout requires all peers to be up.
func canOperateWithout(m *partition.Map, node partition.NodeID) bool {
	const smallestTolerantCluster = 3
	if len(m.Peers) < smallestTolerantCluster {
		return false
	}

	for _, peer := range m.Peers {
		// A joining node that is still importing has keys that no other node has.
		if m.IsDown(peer.ID) || (peer.ID == node && peer.Importing) {
			return false
		}
	}
	return !slices.ContainsFunc(m.Rows, func(row partition.Row) bool {
		others := len(row.InSync)
		if slices.Contains(row.InSync, node) {
			others--
		}
		return row.HasReplica(node) && others < max(row.MinInSync, 1)
	})
}
