package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
	"pipelinedht/partition/notify"
	"pipelinedht/transport"
)

// memberships are the node's memberships that are open. Only a node that is joining has two.
type memberships struct {
	current atomic.Pointer[member.Member] // requests are for this one
	space   replicaSpace                  // of the current one

	mu   sync.Mutex // guards open
	open map[partition.NodeID]*member.Member
}

// openMembership starts the connections and Raft of a membership, and lets other nodes connect.
func (n *Node) openMembership(r member.Record) (*member.Member, error) {
	ms, err := member.Open(member.Config{
		Record: r,
		Raft: fsm.Config{
			Name: n.cfg.Name, Address: n.address, Level: n.cfg.Level, Zone: n.cfg.Zone, Weight: n.cfg.Weight,
			Dir: raftDir(n.cfg.DataDir, r.Generation), ReplaceAfter: n.cfg.ReplaceAfter, Fatal: n.fail,
		},
		Host: host.Config{
			Store: n.store, MonotonicClock: n.cfg.MonotonicClock, TrustedWallClock: n.clock.Now, RawWallClock: n.cfg.RawWallClock, Timeout: keyTimeout,
			ReplyBytes: n.memory.Peers, BackgroundRate: n.cfg.BackgroundRate, Admits: n.admits(r.Node), Fatal: n.fail,
		},
		Net:           transport.Config{Credentials: n.credentials, Dial: n.cfg.Dial},
		Logger:        n.log,
		Stopping:      n.ctx,
		HandleJoinRPC: n.answer,
		Contacts:      n.search.addresses,
		Stalled:       n.onQuorum,
		Over:          n.refuseRemoved,
	})
	if err != nil {
		return nil, err
	}
	n.memberships.add(ms)
	ms.Go(func(ctx context.Context) { n.watchSpace(ctx, ms) })
	return ms, nil
}

// onQuorum is member.Config.Stalled.
func (n *Node) onQuorum(lost error) {
	n.gate.stall(lost)
	n.quorumChanged.Fire()
}

// refuseRemoved refuses requests when the cluster has no place for the node, unless it is leaving.
func (n *Node) refuseRemoved(ms *member.Member, why error) {
	if errors.Is(why, member.ErrRemoved) {
		if err := n.store.SetMeta(map[string][]byte{removedKey: []byte(ms.Record.Node.String())}); err != nil {
			n.fail(fmt.Errorf("store that the node was removed: %w", err))
		}
		if n.savedState().Leave != nil {
			return
		}
	}
	n.log.Error("this node is no longer a member of its cluster", "error", why)
	n.gate.refuse(reasonOf(why))
}

// removedKey is where the store's metadata has the id under which a cluster has removed this node last.
// Raft's log may lack that, because Raft talks only to peers.
const removedKey = "removed"

func (m *memberships) add(ms *member.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.open == nil {
		m.open = make(map[partition.NodeID]*member.Member)
	}
	m.open[ms.Record.Node] = ms
}

func (m *memberships) membership() *member.Member { return m.current.Load() }

// membershipOf returns the one with that id; nil if there is none. 0 is for the current one.
func (m *memberships) membershipOf(id partition.NodeID) *member.Member {
	if id == 0 {
		return m.membership()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.open[id]
}

// closeMembership closes ms. Its copies stay in the store, and its Raft directory on the disk.
func (m *memberships) closeMembership(ms *member.Member) error {
	m.mu.Lock()
	delete(m.open, ms.Record.Node)
	m.mu.Unlock()
	if err := ms.Close(); err != nil {
		return fmt.Errorf("close the membership of cluster %s: %w", ms.Record.Cluster, err)
	}
	return nil
}

func (m *memberships) closeMemberships() error {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.open))
	m.mu.Unlock()
	var errs []error
	for _, ms := range all {
		errs = append(errs, m.closeMembership(ms))
	}
	return errors.Join(errs...)
}

// setFull tells the copies whether the node is full.
func (m *memberships) setFull(full bool) {
	if h := m.membership().Host(); h != nil {
		h.SetFull(full)
	}
}

// changes lets one join or leave at a time change the node's membership.
type changes struct {
	token   chan struct{} // is in it while a change is under way
	ctx     context.Context
	running *sync.WaitGroup
	// lost returns why the cluster can decide nothing; nil if it can.
	lost          func() error
	quorumChanged notify.Signal // lost may have a new result
}

// change runs f, a join or leave, once no other one is under way. f gets the context of the node, and the
// context of the client that has asked for the change. If the client hangs up, or the cluster loses its
// majority, change returns and f goes on by itself.
func (c *changes) change(client context.Context, f func(ctx, client context.Context) error) error {
	client, cancel := c.whileDeciding(client)
	defer cancel()
	if client.Err() != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(client))
	}
	return c.runChange(client, f)
}

// runChange does what change does, but does not look at the majority.
func (c *changes) runChange(client context.Context, f func(ctx, client context.Context) error) error {
	select {
	case c.token <- struct{}{}:
	case <-client.Done():
		return fmt.Errorf("%w: another join or leave is under way at this node: %w", partition.ErrUnavailable, context.Cause(client))
	case <-c.ctx.Done():
		return member.ErrClosed
	}
	done := make(chan error, 1)
	c.running.Go(func() {
		defer func() { <-c.token }()
		err := f(partition.ForClient(c.ctx, partition.ClientOf(client)), client)
		if c.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, member.ErrClosed)) {
			err = fmt.Errorf("%w: the node is stopping; the join or leave resumes at its next start", partition.ErrUnknown)
		}
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-client.Done():
	}
	select {
	case err := <-done: // f has given up, too
		return err
	case <-time.After(giveUpTime):
		return fmt.Errorf("%w: the join or leave continues in the background: %w", partition.ErrUnknown, context.Cause(client))
	}
}

// giveUpTime is how long a join or leave may take to undo what it has begun. After that, the client is told
// that it goes on.
const giveUpTime = time.Second

func (c *changes) isChanging() bool { return len(c.token) > 0 }

// whileDeciding returns a context that ends with ctx, and also when the node's cluster has lost its majority.
// Its cause is then what users are told. With ctx alone, a caller could wait for a decision for ever.
func (c *changes) whileDeciding(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed := c.quorumChanged.Next()
	if err := c.lost(); err != nil {
		cancel(err)
		return ctx, func() {}
	}
	c.running.Go(func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			changed = c.quorumChanged.Next()
			if err := c.lost(); err != nil {
				cancel(err)
			}
		}
	})
	return ctx, func() { cancel(nil) }
}

// answer answers a question that a node of any cluster has asked ms, for member.Config.
func (n *Node) answer(ctx context.Context, ms *member.Member, from transport.Identity, q joinrpc.Request) joinrpc.Response {
	switch {
	case q.Kind == joinrpc.GetInfo:
		if q.Cluster != 0 && q.Cluster != ms.Record.Cluster {
			n.search.noteCaller(from.Address, q.Invites)
		}
		if q.Report {
			return n.reportTo(ms)
		}
		a := n.describe(ms)
		if a.Info != nil && q.CallbackAddress != "" {
			a.Info.CallbackError = ms.JoinRPC.CheckReachable(ctx, from.Node, q.CallbackAddress)
		}
		return a
	case q.Kind == joinrpc.Add && n.search.refusesJoiners(ms):
		return joinrpc.Response{Result: joinrpc.Departing, Text: fsm.ErrDeparting.Error()}
	case q.Kind == joinrpc.Follow && !ms.Raft.Map().HasPeer(from.Node):
		return joinrpc.Response{Result: joinrpc.Refused, Text: "only a member may redirect this node to another cluster"}
	case q.Kind == joinrpc.Follow:
		select {
		case n.search.orders <- joinOrder{from: q.Cluster, address: q.Contact}:
		default: // it has yet to obey the last one
		}
		return joinrpc.Response{Result: joinrpc.Done}
	}
	return ms.Admit(ctx, from, q)
}

// describe says who this node is, and what its cluster is.
func (n *Node) describe(ms *member.Member) joinrpc.Response {
	m := ms.Raft.Map()
	if m == nil {
		return joinrpc.Response{Result: joinrpc.Unknown, Text: "it is starting", Info: &joinrpc.Info{Cluster: ms.Record.Cluster, Peers: ms.Peers.All()}}
	}
	used := ms.UsedMap()
	_, led := ms.Raft.Leader()
	waits := n.search.refusal(ms) != ""
	info := &joinrpc.Info{
		Node:          ms.Record.Node,
		Name:          n.cfg.Name,
		Cluster:       ms.Record.Cluster,
		Settings:      m.Settings,
		Version:       used.Version,
		Settled:       member.SettledExceptDown(ms.SettlingView(used)),
		Departing:     m.Departing != 0 || n.search.refusesJoiners(ms),
		Discovering:   waits,
		Left:          n.departed.isFrom(ms.Record.Cluster) && !waits,
		Follows:       !ms.Record.Ordered,
		HasLeader:     led,
		Peers:         ms.Peers.Locate(m.Peers),
		Recovered:     n.savedState().Recovered,
		Stamp:         max(m.Stamp+1, partition.Stamp(n.clock.Now().UnixMicro())),
		AwaitingClock: n.clock.IsWaiting(),
	}
	if h := ms.Host(); h != nil && h.Map() != nil {
		info.Stamp = max(info.Stamp, h.NextStamp())
	}
	if err := ms.Quorum.Err(); err != nil {
		info.QuorumLoss = err.Error()
	}
	info.Joining, info.Bootstraps = n.search.headsFor()
	return joinrpc.Response{Result: joinrpc.Done, Info: info}
}
