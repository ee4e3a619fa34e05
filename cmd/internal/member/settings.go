package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// applyTimeout is how long ChangeSettings waits for the other nodes to apply a committed change.
const applyTimeout = 3 * time.Second

// ChangeSettings commits a change of the cluster's settings, and returns a map that has it. It also waits for the
// reachable peers to apply it, so that a client finds the new settings at any node.
func (mb *Member) ChangeSettings(ctx context.Context, change *fsm.ChangeSettings) (*partition.Map, error) {
	ctx, cancel := mb.WhileMember(ctx)
	defer cancel()

	err := mb.Raft.Propose(ctx, change)
	if _, refused := errors.AsType[fsm.Refusal](err); refused {
		return nil, fmt.Errorf("%w: the settings cannot be changed now: %w", admin.ErrConflict, err)
	}
	if err != nil {
		return nil, err
	}

	m := mb.Raft.Map()
	ctx, cancel = context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	for mb.anyPeerBehind(ctx, m.Version) && clock.SleepWithJitter(ctx, pollInterval) == nil {
	}
	return m, nil
}

// anyPeerBehind reports whether a reachable peer uses a map older than that ring version.
func (mb *Member) anyPeerBehind(ctx context.Context, version partition.RingVersion) bool {
	var addresses []string
	for _, p := range mb.Peers.Active() {
		addresses = append(addresses, p.Address)
	}
	for _, result := range mb.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{}) {
		if result.Err == nil && result.Info.Cluster == mb.Record.Cluster && result.Info.Version < version {
			return true
		}
	}
	return false
}
