package member

import (
	"fmt"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

// ErrFenced ends the membership of a node whose partition map has diverged from the majority's. See fsm/divergence.go.
var ErrFenced = fmt.Errorf("%w: this node is fenced, because its partition map diverged from the cluster's, as can happen after "+
	"a disk image is restored; it may have the only copy of acknowledged writes, so keep its data directory; %w",
	partition.ErrUnavailable, remedy.Advisef("%s", remedy.Inspect.As(`follow "Partition maps diverged" in the manual`)))

// IsFenced reports whether this node is permanently barred from serving, because its partition map diverged from the
// majority's.
func (mb *Member) IsFenced() bool { return mb.Raft.Divergence().Fenced }

// stopWhenFenced ends the membership and stops the replicas once the node is fenced. The transport stays open, so that
// other nodes can report the fenced node in their status.
func (mb *Member) stopWhenFenced() {
	_ = mb.Raft.WaitUntil(mb.ctx, mb.IsFenced) // fencing stops Raft, which ends the wait with an error
	if !mb.IsFenced() {
		return
	}

	mb.cfg.OnEnd(mb, ErrFenced)
	mb.end(ErrFenced)

	select {
	case <-mb.hostOpened: // Start may still be opening the replicas
		if err := mb.Host().Close(); err != nil {
			mb.Log.Warn("cannot stop the replicas", "error", err)
		}
	case <-mb.ctx.Done():
	}
}

// appliedVersion returns the newest version of the partition map that the stored replicas show this node to have
// applied. A partition's term is the map version at which the term began, and a replica accepts entries of a term only
// after the node has applied that map.
func (cfg *Config) appliedVersion() (version partition.RingVersion) {
	replicas, _ := cfg.Host.Store.Replicas(cfg.Record.Generation) // host.Open reports the same error
	for _, r := range replicas {
		version = max(version, partition.RingVersion(r.Position.Last.Term))
	}
	return version
}
