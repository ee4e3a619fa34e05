package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

const (
	// downTimeout is how long Forget waits for an unreachable peer to be marked down. A new Raft leader that has never
	// heard from the peer takes 10 s.
	downTimeout = 15 * time.Second
	// dropTimeout is how long Forget waits for the map to drop the forgotten peer.
	dropTimeout = 10 * time.Second
)

// Forget forcibly removes a peer that is gone for good, and so cannot leave by itself. loseData permits giving up data
// that only this peer has. name may also be a founder (a node listed in --bootstrap-expect) that has never joined.
func (mb *Member) Forget(ctx context.Context, name string, loseData bool) (admin.ForgetReport, error) {
	memberCtx, cancel := mb.WhileMember(ctx)
	defer cancel()
	if slices.Contains(mb.Raft.MissingFounders(), name) {
		return mb.forgetFounder(memberCtx, name)
	}

	p, err := mb.waitUntilDown(memberCtx, name)
	if err != nil {
		return admin.ForgetReport{}, err
	}

	before := mb.Raft.Map()
	if err := mb.Raft.Propose(memberCtx, &fsm.ForgetPeer{ID: p.ID, GiveUp: loseData}); err != nil {
		return admin.ForgetReport{}, forgetError(err, p, before)
	}

	waitCtx, cancel := context.WithTimeout(memberCtx, dropTimeout)
	defer cancel()
	// Ignore a timeout, because the report shows how far the removal has progressed.
	_, _ = mb.Raft.WaitFor(waitCtx, func(m *partition.Map) bool {
		awaitsElection := func(row *partition.Row) bool { return row.Unclean && !m.IsDown(row.Primary) }
		return !m.HasPeer(p.ID) && CountRows(m, awaitsElection) == 0
	})

	after := mb.Raft.Map()
	report := admin.ForgetReport{Gone: !after.HasPeer(p.ID)}
	report.Lost = CountRows(after, func(row *partition.Row) bool { return row.ResetAt > before.Version })
	report.RolledBack = CountRows(after, func(row *partition.Row) bool { return row.LostAt() > before.Version }) - report.Lost
	if report.Lost+report.RolledBack > 0 {
		mb.Log.Warn("the writes that only "+p.Name+" had were given up", "partitions", report.Lost, "rolled_back", report.RolledBack)
	}
	return report, nil
}

func (mb *Member) forgetFounder(ctx context.Context, name string) (admin.ForgetReport, error) {
	p := partition.Peer{Name: name}
	if err := mb.Raft.Propose(ctx, &fsm.ForgetFounder{Name: name}); err != nil {
		return admin.ForgetReport{}, forgetError(err, p, mb.Raft.Map())
	}
	return admin.ForgetReport{Gone: true}, nil
}

// waitUntilDown returns the peer with that name or ID once it is marked down. It fails at once if the peer responds.
func (mb *Member) waitUntilDown(ctx context.Context, name string) (partition.Peer, error) {
	p, err := findPeerToForget(mb.Raft.Map(), name)
	switch {
	case err != nil:
		return p, err
	case p.ID == mb.Record.Node, mb.isPeerRunning(ctx, p):
		return p, fmt.Errorf("%w: %s is up, and only a dead node can be forgotten. To decommission it, run: dht leave --addr %s",
			admin.ErrConflict, p.Name, shell.Quote(p.Address))
	}

	waitCtx, cancel := context.WithTimeout(ctx, downTimeout)
	defer cancel()
	_, waitErr := mb.Raft.WaitFor(waitCtx, func(m *partition.Map) bool {
		p, err = findPeerToForget(m, name)
		return err != nil || m.IsDown(p.ID)
	})

	switch {
	case errors.Is(waitErr, partition.ErrNodesMissing):
		err = fmt.Errorf("%w: %w", partition.ErrUnavailable, waitErr)
	case waitErr != nil:
		err = fmt.Errorf("%w: %s does not respond, but is not marked as down yet: try again", partition.ErrUnavailable, p.Name)
	}
	return p, err
}

func (mb *Member) isPeerRunning(ctx context.Context, p partition.Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
	defer cancel()
	address, _, _ := mb.Peers.addressOf(p.ID)
	info, err := mb.JoinRPC.Info(ctx, address, joinrpc.Request{})
	return err == nil && info.Node == p.ID
}

// findPeerToForget returns the peer with the given name or ID. Several peers can share a name after a new node has
// taken it over. In that case a down peer is preferred, and then a leaving peer.
func findPeerToForget(m *partition.Map, name string) (partition.Peer, error) {
	var down, leaving, present []partition.Peer
	var names []string
	for _, p := range m.Peers {
		names = append(names, p.Name)
		switch {
		case p.Name != name && p.ID.String() != name:
		case m.IsDown(p.ID):
			down = append(down, p)
		case p.State == partition.Leaving:
			leaving = append(leaving, p)
		default:
			present = append(present, p)
		}
	}

	present = append(leaving, present...)
	switch {
	case len(down) == 1:
		return down[0], nil
	case len(down) > 1:
		return partition.Peer{}, fmt.Errorf("%w: %d peers named %s are down: give the ID of the one to forget, %v or %v",
			admin.ErrConflict, len(down), name, down[0].ID, down[1].ID)
	case len(present) > 0:
		return present[0], nil
	}
	return partition.Peer{}, fmt.Errorf("%w: no peer is named %q: the peers are %s",
		admin.ErrNoPeer, name, strings.Join(names, ", "))
}

func forgetError(err error, p partition.Peer, m *partition.Map) error {
	var refusal fsm.Refusal
	switch {
	case errors.Is(err, fsm.ErrLastReplica):
		return lastCopyError(p, m)
	case errors.As(err, &refusal):
		return fmt.Errorf("%w: %s cannot be forgotten now: %w", admin.ErrConflict, p.Name, err)
	}
	return err
}

// lastCopyError says what it would cost to forget a peer that has the only in-sync replica of some partitions.
func lastCopyError(p partition.Peer, m *partition.Map) error {
	only := m.OnlyReplicaOn(p.ID)
	partitions := fmt.Sprintf("%d of %d partitions (%s)", len(only), len(m.Rows),
		english.List(only, func(id partition.ID) string { return fmt.Sprint(id) }))

	mayHaveWrittenAlone := func(id partition.ID) bool { return m.Rows[id].MinInSync < 2 || len(m.Rows[id].Former) == 0 }
	if slices.ContainsFunc(only, mayHaveWrittenAlone) {
		return fmt.Errorf("%w: %s alone has the latest writes of %s: start that node again, "+
			"or give up those writes permanently with --lose-data; each partition then continues from an older replica, "+
			"or restarts empty if there is none", admin.ErrConflict, p.Name, partitions)
	}
	return fmt.Errorf("%w: %s has the only in-sync replica of %s: start that node again, or continue without it with --lose-data; "+
		"each partition then continues from the replica that dropped out last, which has every acknowledged write; "+
		"writes are lost only if that replica is corrupt or incomplete, or its node has been forgotten",
		admin.ErrConflict, p.Name, partitions)
}
