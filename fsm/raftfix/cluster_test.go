package raftfix

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/tests/pipenet"
)

// cluster is a Raft group in one process. Its nodes are called "a", "b", "c" and so on, and all are voters. Their
// stores are in memory, and survive a restart.
type cluster struct {
	t            *testing.T
	net          *pipenet.Net
	stores       map[raft.ServerID]*Store
	up           map[raft.ServerID]*node
	trailingLogs uint64   // for the nodes that are started from now on
	commitTimes  sync.Map // how long a write takes, by raft.ServerID
}

type node struct {
	*Raft
	id      raft.ServerID
	store   *Store
	journal *journal
}

const lease = 600 * time.Millisecond

func config(t *testing.T, id raft.ServerID) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.HeartbeatTimeout, c.ElectionTimeout = 800*time.Millisecond, 800*time.Millisecond
	c.LeaderLeaseTimeout = lease
	c.Logger = NewLogger(slog.New(slog.NewTextHandler(t.Output(), nil)).With("node", id))
	return c
}

func startCluster(t *testing.T, n int) *cluster {
	t.Helper()
	c := &cluster{t: t, net: pipenet.New(), stores: make(map[raft.ServerID]*Store), up: make(map[raft.ServerID]*node)}
	var all raft.Configuration
	for i := range n {
		id := string(rune('a' + i))
		all.Servers = append(all.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	for _, s := range all.Servers {
		store := NewMemoryStore(func(err error) { t.Errorf("node %s: fatal: %v", s.ID, err) })
		if err := raft.BootstrapCluster(config(t, s.ID), store, store, store, nil, all); err != nil {
			t.Fatal(err)
		}
		store.WrapCommit = func(commit func() error) error {
			if took, ok := c.commitTimes.Load(s.ID); ok {
				time.Sleep(took.(time.Duration))
			}
			return commit()
		}
		c.stores[s.ID] = store
		c.start(s.ID)
	}
	t.Cleanup(func() {
		for id := range c.up {
			c.stop(id)
		}
	})
	c.leader()
	return c
}

func (c *cluster) start(id raft.ServerID) *node {
	c.t.Helper()
	return c.startOn(id, c.net.ListenRaft(raft.ServerAddress(id)))
}

func (c *cluster) startOn(id raft.ServerID, streams raft.StreamLayer) *node {
	c.t.Helper()
	n := &node{id: id, store: c.stores[id], journal: &journal{}}
	conf := config(c.t, id)
	conf.TrailingLogs = c.trailingLogs
	var err error
	if n.Raft, err = Start(conf, n.journal, n.store, streams); err != nil {
		c.t.Fatalf("start node %s: %v", id, err)
	}
	c.up[id] = n
	return n
}

func (c *cluster) stop(id raft.ServerID) {
	if err := c.up[id].Close(); err != nil {
		c.t.Errorf("close node %s: %v", id, err)
	}
	delete(c.up, id)
}

// eventually fails the test if ok does not hold within d.
func (c *cluster) eventually(d time.Duration, what string, ok func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(d); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			for id, n := range c.up {
				c.t.Logf("%s: %v, log up to %d, applied %v", id, n.State(), n.LastIndex(), n.journal.all())
			}
			c.t.Fatalf("not within %v: %s", d, what)
		}
	}
}

// leader waits for a leader that a quorum follows.
func (c *cluster) leader() (leader *node) {
	c.t.Helper()
	c.eventually(time.Minute, "a leader that a quorum follows", func() bool {
		for id, n := range c.up {
			followers := 0
			for _, other := range c.up {
				if _, of := other.LeaderWithID(); of == id {
					followers++
				}
			}
			if n.State() == raft.Leader && followers > len(c.stores)/2 {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// others returns all nodes except one, in order.
func (c *cluster) others(except *node) (nodes []*node) {
	for _, n := range c.up {
		if n != except {
			nodes = append(nodes, n)
		}
	}
	slices.SortFunc(nodes, func(a, b *node) int { return int(a.id[0]) - int(b.id[0]) })
	return nodes
}

// write commits entries through a leader.
func (c *cluster) write(leader *node, entries ...string) {
	c.t.Helper()
	for _, e := range entries {
		if err := leader.Apply([]byte(e), time.Second).Error(); err != nil {
			c.t.Fatalf("entry %q: %v", e, err)
		}
	}
}

// awaitConvergence waits until all nodes have applied the same entries.
func (c *cluster) awaitConvergence() {
	c.t.Helper()
	c.eventually(10*time.Second, "the same entries on all nodes", func() bool {
		var all []string
		for _, n := range c.up {
			all = append(all, fmt.Sprint(n.journal.all()))
		}
		return len(slices.Compact(all)) == 1
	})
}

// snapshot takes a snapshot on a node, once it has applied its whole log.
func (c *cluster) snapshot(n *node) {
	c.t.Helper()
	c.eventually(time.Second, "all applied", func() bool { return n.AppliedIndex() == n.LastIndex() })
	if err := n.Snapshot(); err != nil {
		c.t.Fatal(err)
	}
}

// header returns the header of an RPC from a node.
func header(id raft.ServerID) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

// journal is a raft.FSM that keeps what it applies.
type journal struct {
	mu        sync.Mutex
	entries   []string
	regressed bool            // a restored snapshot lacked or changed an applied entry
	held      <-chan struct{} // Persist blocks until it is closed; may be nil
}

func (j *journal) all() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.entries)
}

func (j *journal) Apply(l *raft.Log) any {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries = append(j.entries, string(l.Data))
	return nil
}

func (j *journal) Snapshot() (raft.FSMSnapshot, error) { return journalSnapshot{j.all(), j.held}, nil }

func (j *journal) Restore(from io.ReadCloser) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	was := j.entries
	j.entries = nil
	err := json.NewDecoder(from).Decode(&j.entries)
	j.regressed = j.regressed || len(j.entries) < len(was) || !slices.Equal(j.entries[:len(was)], was)
	return err
}

type journalSnapshot struct {
	entries []string
	held    <-chan struct{}
}

func (s journalSnapshot) Persist(sink raft.SnapshotSink) error {
	if s.held != nil {
		<-s.held
	}
	if err := json.NewEncoder(sink).Encode(s.entries); err != nil {
		return err
	}
	return sink.Close()
}

func (journalSnapshot) Release() {}
