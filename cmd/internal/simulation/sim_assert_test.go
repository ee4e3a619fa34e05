package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
)

// note logs a line without a file:line prefix, so that TestScore can tell it from an error.
func note(t *testing.T, format string, args ...any) {
	fmt.Fprintf(t.Output(), format+"\n", args...)
}

// expectAddresses checks the peer addresses in a node's partition map. want is keyed by peer name.
func (c *cluster) expectAddresses(name string, want map[string]string) {
	c.t.Helper()
	got := make(map[string]string)
	for _, p := range c.node(name).Ring().Peers {
		got[p.Name] = p.Address
	}
	if !maps.Equal(got, want) {
		c.t.Errorf("addresses that %s shows: got %v, want %v", name, got, want)
	}
}

func (c *cluster) awaitReady(n *Node) {
	c.t.Helper()
	c.eventually(time.Minute, "ready", func() error { return n.Ready() })
}

// eventually polls until f returns nil, for at most limit of simulated time.
func (c *cluster) eventually(limit time.Duration, what string, f func() error) {
	c.t.Helper()
	var err error
	for deadline := time.Now().Add(limit); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if err = f(); err == nil {
			return
		}
	}
	c.t.Fatalf("not %s within %v: %v", what, limit, err)
}

// expect checks a key's value through each of the nodes.
func (c *cluster) expect(key, want string, names ...string) {
	c.t.Helper()
	for _, name := range names {
		if got := c.get(name, key); got != want {
			c.t.Errorf("%s through %s: got %q, want %q", key, name, got, want)
		}
	}
}

// expectAll checks that all keys have the same value, through each of the nodes.
func (c *cluster) expectAll(keys []string, want string, names ...string) {
	c.t.Helper()
	for _, k := range keys {
		c.expect(k, want, names...)
	}
}

// expectPeers checks that every named node lists exactly the named nodes as its peers.
func (c *cluster) expectPeers(names ...string) {
	c.t.Helper()
	for _, name := range names {
		got := slices.Sorted(slices.Values(c.nodes[name].Peers()))
		if want := slices.Sorted(slices.Values(names)); !slices.Equal(got, want) {
			c.t.Errorf("peers of %s: got %v, want %v", name, got, want)
		}
	}
}

func errIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("error: got %v, want one that is %q", err, want)
	}
}

// awaitOneMap waits until the named nodes have the same settled partition map, and are its only peers.
func (c *cluster) awaitOneMap(names []string) {
	c.t.Helper()
	c.eventually(5*time.Minute, "settled", func() error {
		first := c.node(names[0]).Ring()
		for _, name := range names {
			n := c.node(name)
			m := n.Ring()
			if m == nil || m.Version != first.Version || !m.Settled() || len(m.Peers) != len(names) {
				return unsettledError{name, m, names}
			}
		}
		return nil
	})
}

// unsettledError formats its partition map lazily. Formatting it on every poll would cost more CPU than the cluster.
type unsettledError struct {
	node  string
	m     *partition.Map
	peers []string
}

func (e unsettledError) Error() string {
	return fmt.Sprintf("%s goes by map %v, not settled with %v", e.node, e.m, e.peers)
}

// awaitDone waits until no node has an unfinished join or leave.
func (c *cluster) awaitDone(names []string) {
	c.t.Helper()
	for _, name := range names {
		c.eventually(10*time.Minute, "done with joins and leaves", func() error {
			if s := c.node(name).State().Get(); s.Join != nil || s.Merge != nil || s.Leave != nil {
				return fmt.Errorf("%s has not: %+v", name, s)
			}
			return nil
		})
	}
}

// awaitVoters waits until Raft has a leader and all nodes agree on at least three voters, so that Raft can survive the
// loss of one voter.
func (c *cluster) awaitVoters(names []string) {
	c.t.Helper()
	voters := func(name string) []partition.NodeID { return c.node(name).Membership().Raft.Status().Voters }
	c.eventually(time.Minute, "safe from the loss of a voter", func() error {
		led := false
		for _, name := range names {
			if v := voters(name); len(v) < 3 || !slices.Equal(v, voters(names[0])) {
				return fmt.Errorf("%s knows the voters %v", name, v)
			}
			led = led || c.isLeader(name)
		}
		if !led {
			return errors.New("there is no leader")
		}
		return nil
	})
}

func (c *cluster) awaitNotReady(name, what string) {
	c.t.Helper()
	c.eventually(time.Minute, "unready with "+what, func() error {
		if err := c.nodes[name].Ready(); err == nil || !strings.Contains(err.Error(), what) {
			return errors.New("it is ready, or gives another reason")
		}
		return nil
	})
}

// expectErrorWithin checks that f returns within limit, with an error that has all of these words.
func (c *cluster) expectErrorWithin(limit time.Duration, what string, f func() error, words ...string) {
	c.t.Helper()
	start := time.Now()
	err := f()
	if took := time.Since(start); took > limit {
		c.t.Errorf("%s took %v, want %v at most", what, took, limit)
	}
	if err == nil {
		c.t.Errorf("%s: no error", what)
		return
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			c.t.Errorf("%s: error %q, want one with %q", what, err, word)
		}
	}
}

func (c *cluster) awaitQuorumLoss(name string) {
	c.t.Helper()
	c.eventually(10*time.Second, "aware of the quorum loss", func() error {
		if c.nodes[name].Membership().Quorum.Err() == nil {
			return errors.New("it is not")
		}
		return nil
	})
}

// awaitOneCluster waits until all nodes are ready in one settled cluster. Meanwhile no two may be ready in different
// clusters: that would be a split brain for clients behind a load balancer.
func (c *cluster) awaitOneCluster(names ...string) {
	c.t.Helper()
	c.eventually(5*time.Minute, "one cluster", func() error {
		var waits []error
		ready := make(map[partition.ClusterID]string)
		for _, name := range names {
			n := c.node(name)
			if err := n.Ready(); err != nil {
				waits = append(waits, fmt.Errorf("%s: %w", name, err))
				continue
			}
			ready[n.Membership().Record.Cluster] = name
			if m := n.Membership().Raft.Map(); len(m.Peers) != len(names) || !m.Settled() {
				waits = append(waits, fmt.Errorf("%s: has %d peers", name, len(m.Peers)))
			}
		}
		if len(ready) > 1 {
			c.t.Fatalf("nodes are ready in different clusters: %v", ready)
		}
		return errors.Join(waits...)
	})
	c.expectMapsCompared(names...)
	c.expectPeers(names...)
}

func expectWords(t *testing.T, got any, words ...string) {
	t.Helper()
	for _, want := range words {
		if text := fmt.Sprint(got); !strings.Contains(text, want) {
			t.Errorf("got %q, want %q in it", text, want)
		}
	}
}

type logBuffer struct {
	mu   sync.Mutex
	text string
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text += string(p)
	return len(p), nil
}

func (l *logBuffer) read() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text
}

// expect fails the test unless one line has all these words.
func (l *logBuffer) expect(t *testing.T, words ...string) {
	t.Helper()
	for line := range strings.Lines(l.read()) {
		if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
			return
		}
	}
	t.Errorf("no line of the log has %q", words)
}
