package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
)

// cluster runs Raft nodes in one process. Their stores are in memory, and survive a stop.
type cluster struct {
	t      *testing.T
	net    *pipenet.Net
	cfgs   map[partition.NodeID]Config
	stores map[partition.NodeID]*raftfix.Store
	up     map[partition.NodeID]*Raft

	mu sync.Mutex // guards faultRand, callsCut, and changes of up
	// faultRand, if set, injects faults: RPCs are delivered again later, and responses are lost.
	faultRand *rand.Rand
	// callsCut is a node whose RPCs fail in both directions, while Raft's streams work; 0: none.
	callsCut partition.NodeID
}

var testSettings = partition.Settings{Partitions: 64, Replicas: 3, Hash: "xxhash64"}

func newCluster(t *testing.T) *cluster {
	c := &cluster{
		t: t, net: pipenet.New(), cfgs: make(map[partition.NodeID]Config),
		stores: make(map[partition.NodeID]*raftfix.Store), up: make(map[partition.NodeID]*Raft),
	}
	t.Cleanup(func() {
		for id := range c.up {
			c.stop(id)
		}
	})
	return c
}

func address(id partition.NodeID) raft.ServerAddress { return raft.ServerAddress(id.String()) }

// config returns a node's previous configuration, or a default for a new node.
func (c *cluster) config(id partition.NodeID) Config {
	if cfg, ok := c.cfgs[id]; ok {
		return cfg
	}
	return Config{
		Cluster: 7, Self: id, Name: fmt.Sprintf("n%d", id), Address: fmt.Sprintf("host%d:1", id),
		Caller: caller{c, id}, ReplaceAfter: time.Minute,
		Fatal:  func(err error) { c.t.Errorf("node %v: fatal: %v", id, err) },
		Logger: slog.New(slog.NewTextHandler(c.t.Output(), nil)).With("node", id),
	}
}

// start opens a node; change may alter its configuration first.
func (c *cluster) start(id partition.NodeID, change func(*Config)) *Raft {
	c.t.Helper()
	cfg := c.config(id)
	cfg.Incarnation++
	cfg.Streams = c.net.ListenRaft(address(id))
	if change != nil {
		change(&cfg)
	}
	c.cfgs[id] = cfg

	store, err := c.stores[id], error(nil)
	if store == nil {
		store, err = cfg.openStore()
	}
	if err != nil {
		c.t.Fatalf("open node %v: %v", id, err)
	}
	if cfg.Dir == "" {
		c.stores[id] = store
	}

	r, err := open(cfg, store)
	if err != nil {
		c.t.Fatalf("open node %v: %v", id, err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.up[id] = r
	return r
}

func withBootstrap(cfg *Config) { cfg.Bootstrap = &testSettings }

func (c *cluster) stop(id partition.NodeID) {
	r := c.up[id]
	c.mu.Lock()
	delete(c.up, id)
	c.mu.Unlock()
	if err := r.Close(); err != nil {
		c.t.Errorf("close node %v: %v", id, err)
	}
}

// caller is one node's Caller.
type caller struct {
	c    *cluster
	from partition.NodeID
}

var errResponseLost = errors.New("the response was lost")

func (a caller) Call(ctx context.Context, to partition.NodeID, _ partition.Lane, parts ...[]byte) ([]byte, error) {
	body := slices.Concat(parts...)
	a.c.mu.Lock()
	r, replayDelay, lost := a.c.up[to], time.Duration(0), false
	if f := a.c.faultRand; f != nil {
		replayDelay, lost = time.Duration(f.Int64N(int64(4*time.Second))), f.IntN(4) == 0
	}
	isCut := a.c.callsCut == a.from || a.c.callsCut == to
	a.c.mu.Unlock()
	if r == nil {
		return nil, errors.New("connection refused")
	}
	if isCut || a.c.net.IsCut(address(a.from), address(to)) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	reply := r.HandleCall(ctx, a.from, body)
	if replayDelay > 0 {
		time.AfterFunc(replayDelay, func() { r.HandleCall(ctx, a.from, body) })
	}
	if lost {
		return nil, errResponseLost
	}
	return reply, nil
}

// eventually fails the test unless ok becomes true within d.
func (c *cluster) eventually(d time.Duration, what string, ok func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(d); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			for id, r := range c.up {
				c.t.Logf("%v: %+v map %+v", id, r.Status(), r.Map())
			}
			c.t.Fatalf("not within %v: %s", d, what)
		}
	}
}

func (c *cluster) ctx(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	c.t.Cleanup(cancel)
	return ctx
}

// join starts node id, and has member propose adding it.
func (c *cluster) join(member *Raft, id partition.NodeID) *Raft {
	c.t.Helper()
	r := c.start(id, nil)
	j := &AddPeer{ID: id, Name: c.cfgs[id].Name, Address: c.cfgs[id].Address, JoinID: uint64(id) + 1000}
	if err := errors.Join(member.Propose(c.ctx(20*time.Second), j), r.Up(c.ctx(20*time.Second))); err != nil {
		c.t.Fatalf("node %v joins: %v", id, err)
	}
	return r
}

// startCluster starts a cluster of n nodes and waits until its voters are chosen.
func startCluster(t *testing.T, n int) *cluster {
	t.Helper()
	c := newCluster(t)
	r := c.start(1, withBootstrap)
	if err := r.Up(c.ctx(time.Second)); err != nil {
		t.Fatal(err)
	}
	for id := partition.NodeID(2); id <= partition.NodeID(n); id++ {
		c.join(r, id)
	}
	want := n
	if n > 2 {
		want = min(maxVoters, n-(n+1)%2)
	}
	c.eventually(10*time.Second, fmt.Sprint(want, " voters"), func() bool {
		for _, r := range c.up {
			if s := r.Status(); len(s.Voters) != want || len(s.Voters)+len(s.Nonvoters) != n {
				return false
			}
		}
		return true
	})
	return c
}

// requireConverged fails the test unless all running nodes have the same state soon.
func (c *cluster) requireConverged() {
	c.t.Helper()
	c.eventually(10*time.Second, "the same state on all nodes", c.converged)
}

func (c *cluster) converged() bool {
	var one raft.FSMSnapshot
	for _, r := range c.up {
		s, err := r.machine.Snapshot()
		if err != nil || one != nil && !reflect.DeepEqual(one, s) {
			return false
		}
		one = s
	}
	return true
}

// settle has every primary bring its partitions to their targets.
func (c *cluster) settle() {
	c.t.Helper()
	c.eventually(30*time.Second, "settled", func() bool {
		for id, r := range c.up {
			if err := r.ChangeReplicas(c.ctx(5*time.Second), nextChanges(r.Map(), id)); err != nil {
				c.t.Fatalf("node %v: %v", id, err)
			}
		}
		leader := c.leader()
		for id, r := range c.up {
			if leader.membership(id).Gone {
				continue // a removed node may never receive the last change
			}
			if slices.ContainsFunc(r.Map().Rows, func(row partition.Row) bool { return !row.Settled() }) {
				return false
			}
		}
		return true
	})
}

// nextChanges returns what a primary would propose next. First it adds the target to the in-sync set. Then it hands
// over, or drops the replicas outside the target.
func nextChanges(m *partition.Map, primary partition.NodeID) (changes []partition.Change) {
	for i, row := range m.Rows {
		if row.Primary != primary || row.Settled() {
			continue
		}
		ch := partition.Change{Partition: partition.ID(i), Epoch: row.Epoch, Primary: primary, InSync: row.InSync}
		for _, id := range row.Target {
			if !slices.Contains(ch.InSync, id) {
				ch.InSync = sorted(append(ch.InSync, id))
			}
		}
		if slices.Equal(ch.InSync, row.InSync) {
			if ch.Primary = row.Target[0]; ch.Primary == primary {
				ch.InSync = sorted(row.Target)
			}
		}
		changes = append(changes, ch)
	}
	return changes
}

// leader waits for a node that considers itself the leader, and returns the one with the highest term.
func (c *cluster) leader() (leader *Raft) {
	c.t.Helper()
	c.eventually(20*time.Second, "a leader", func() bool {
		var newest uint64 // a former leader may not have heard of its successor yet
		for _, r := range c.up {
			if term := r.raft.CurrentTerm(); term > newest && r.isLeader() {
				leader = r
				newest = term
			}
		}
		return leader != nil
	})
	return leader
}

func (c *cluster) isolate(id partition.NodeID, cut bool) {
	if cut {
		c.net.Split(address(id))
	} else {
		c.net.Join(address(id))
	}
}

// restart stops all nodes and starts them again.
func (c *cluster) restart(n int) {
	c.t.Helper()
	for id := partition.NodeID(1); id <= partition.NodeID(n); id++ {
		c.stop(id)
	}
	for id := partition.NodeID(1); id <= partition.NodeID(n); id++ {
		c.start(id, func(cfg *Config) { cfg.Address = fmt.Sprintf("host%d:%d", id, cfg.Incarnation) })
	}
	for id := partition.NodeID(1); id <= partition.NodeID(n); id++ {
		if err := c.up[id].Up(c.ctx(30 * time.Second)); err != nil {
			c.t.Fatalf("node %v up again: %v", id, err)
		}
	}
}

func barred(r *Raft) []uint64 {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	return slices.Clone(r.machine.state.Barred)
}
