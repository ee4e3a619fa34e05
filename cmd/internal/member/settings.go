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

// applyTimeout is how long ChangeSettings waits for the other nodes to apply a change that is committed.
const applyTimeout = 3 * time.Second

// ChangeSettings commits a change of the cluster's settings, and returns a map that has it. It waits for the
// peers that answer to apply it, too. So a client that goes on at another node finds the new settings there.
func (ms *Member) ChangeSettings(ctx context.Context, change *fsm.ChangeSettings) (*partition.Map, error) {
	ctx, cancel := ms.WhileMember(ctx)
	defer cancel()
	err := ms.Raft.Propose(ctx, change)
	if _, refused := errors.AsType[fsm.Refusal](err); refused {
		return nil, fmt.Errorf("%w: the settings cannot be changed now: %w", admin.ErrConflict, err)
	}
	if err != nil {
		return nil, err
	}
	m := ms.Raft.Map()
	ctx, cancel = context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	for ms.anyPeerLacks(ctx, m.Version) && clock.SleepWithJitter(ctx, lookPause) == nil {
	}
	return m, nil
}

// anyPeerLacks reports whether a peer answers that uses an older map than that version.
func (ms *Member) anyPeerLacks(ctx context.Context, version partition.Version) bool {
	var addresses []string
	for _, p := range ms.Peers.Active() {
		addresses = append(addresses, p.Address)
	}
	for _, h := range ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{}) {
		if h.Err == nil && h.Info.Cluster == ms.Record.Cluster && h.Info.Version < version {
			return true
		}
	}
	return false
}
