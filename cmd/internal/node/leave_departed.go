package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// departed is the stored mark that the node has left its cluster on request (standingLeft and standingRetired). Without it, a
// load balancer would keep sending the node that cluster's clients, most of whose keys it lacks.
//
// The mark is the ID of the cluster of one that the leave has created, and has no effect in any other cluster. So a
// join or recovery need not delete it, and a crash between two steps cannot leave a stale mark.
type departed struct {
	store    *storage.Store
	onChange func()        // called after set and clear
	cluster  atomic.Uint64 // ID of the single-node cluster created by the leave; 0 if none
}

// departedKey is the metadata key that marks a node as having left its cluster. The value is the ID of the single-node
// cluster that the leave created, in hexadecimal.
const departedKey = "departed"

// open reads from the store whether the node has left its cluster. s must be the state as stored, before this start
// raises its incarnation.
func (d *departed) open(store *storage.Store, s datadir.State, onChange func()) error {
	d.store, d.onChange = store, onChange
	text, found, err := store.Meta(departedKey)
	if err != nil {
		return fmt.Errorf("cannot check whether the node has left its cluster: %w", err)
	}

	if !found {
		if !s.HasJustLeft() {
			return nil
		}
		text = standaloneMeta(s, true)[departedKey]
		if err := store.SetMeta(map[string][]byte{departedKey: text}); err != nil {
			return fmt.Errorf("cannot record that the node has left its cluster: %w", err)
		}
	}

	alone, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil {
		return fmt.Errorf("%w: invalid cluster ID %q in the record of the node's leave", storage.ErrCorrupt, text)
	}
	d.cluster.Store(alone)
	return nil
}

// standaloneMeta returns the metadata to store when the node becomes standalone with state s. If leaving is true, it
// marks the node as having left its cluster, which keeps the node unready. Otherwise it clears that mark.
func standaloneMeta(s datadir.State, leaving bool) map[string][]byte {
	meta := s.Meta()
	meta[departedKey] = []byte("0")
	if leaving {
		meta[departedKey] = strconv.AppendUint(nil, uint64(s.Membership.Cluster), 16)
	}
	return meta
}

// set records in memory that the node has left its cluster. The caller must have stored the result of standaloneMeta
// first.
func (d *departed) set(s datadir.State) {
	d.cluster.Store(uint64(s.Membership.Cluster))
	d.onChange()
}

// appliesTo reports whether c is the single-node cluster that was created when this node left its former cluster.
func (d *departed) appliesTo(c partition.ClusterID) bool { return d.cluster.Load() == uint64(c) }

// clear durably forgets that the node has left its cluster, so that the node can become ready.
func (d *departed) clear() error {
	if d.cluster.Load() == 0 {
		return nil
	}
	if err := d.store.SetMeta(map[string][]byte{departedKey: []byte("0")}); err != nil {
		return fmt.Errorf("cannot record that the node runs standalone: %w", err)
	}
	d.cluster.Store(0)
	d.onChange()
	return nil
}

// clearWhenJoined lets a node that has left its cluster become ready again, once another node has joined it and has
// merged its keys.
func (d *departed) clearWhenJoined(ctx context.Context, mbr *member.Member, fatal func(error)) {
	if !d.appliesTo(mbr.Record.Cluster) {
		return
	}

	_, err := mbr.Raft.WaitFor(ctx, func(m *partition.Map) bool {
		return slices.ContainsFunc(m.Peers, func(p partition.Peer) bool {
			return p.ID != mbr.Record.Node && !p.Importing && p.State == partition.Active
		})
	})
	if err == nil {
		err = d.clear()
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, fsm.ErrClosed) {
		fatal(err)
	}
}
