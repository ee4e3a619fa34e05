package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// departed says whether this node was told to leave its cluster. It then stands alone and serves the keys
// that it has kept, but it is not ready. Otherwise a load balancer would go on sending it clients of that
// cluster, and most of their keys are missing here. This lasts over restarts, until one of these orders:
//
//   - the node joins a cluster, or another node joins it;
//   - it starts with --join, finds no cluster, and begins one;
//   - an operator wants to use it alone (dht leave --alone).
//
// After a leave the node is in a new cluster, alone. The store has the id of that cluster. In every other
// cluster this id means nothing. So a join and a recovery need not delete it, and no crash between two steps
// can leave it behind.
type departed struct {
	store   *storage.Store
	cluster atomic.Uint64 // the id of that cluster; 0 if the node has not left one
}

// departedKey is where the store's metadata has the id, in hexadecimal form.
const departedKey = "departed"

// open reads what the store has. s is the state before the node stores its new start.
func (d *departed) open(store *storage.Store, s state) error {
	d.store = store
	text, found, err := store.Meta(departedKey)
	if err != nil {
		return fmt.Errorf("read whether the node has left its cluster: %w", err)
	}
	if !found {
		if !s.hasJustLeft() {
			return nil
		}
		text = standaloneMeta(s, true)[departedKey]
		if err := store.SetMeta(map[string][]byte{departedKey: text}); err != nil {
			return fmt.Errorf("store that the node has left its cluster: %w", err)
		}
	}
	alone, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil {
		return fmt.Errorf("%w: the node has left its cluster for %q", storage.ErrCorrupt, text)
	}
	d.cluster.Store(alone)
	return nil
}

// hasJustLeft reports whether the node has left its cluster and was not started since, by what revision
// 5222bae has stored. In that revision, a start made such a node ready, so a node that was started since may
// be in use. In the store, a recovery differs from a leave only by its list of recovered clusters.
func (s state) hasJustLeft() bool {
	b := s.Membership.Bootstrap
	return b != nil && b.Left && b.Version != 0 && s.Membership.Incarnation == 1 && s.Recovered == nil
}

// standaloneMeta returns the metadata of a node that begins a cluster of one, with state s. If leaving is true,
// the node leaves its cluster. Otherwise that cluster is lost.
func standaloneMeta(s state, leaving bool) map[string][]byte {
	meta := s.meta()
	meta[departedKey] = []byte("0")
	if leaving {
		meta[departedKey] = strconv.AppendUint(nil, uint64(s.Membership.Cluster), 16)
	}
	return meta
}

// set takes over what the store has since a leave.
func (d *departed) set(s state) { d.cluster.Store(uint64(s.Membership.Cluster)) }

// appliesTo reports whether the node has left another cluster for this one.
func (d *departed) appliesTo(c partition.ClusterID) bool { return d.cluster.Load() == uint64(c) }

// clear makes the node ready again, now and after each start.
func (d *departed) clear() error {
	if d.cluster.Load() == 0 {
		return nil
	}
	if err := d.store.SetMeta(map[string][]byte{departedKey: []byte("0")}); err != nil {
		return fmt.Errorf("store that the node is to serve alone: %w", err)
	}
	d.cluster.Store(0)
	return nil
}

// clearWhenJoined makes the node ready again once another node has joined this one, and has brought its data.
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
