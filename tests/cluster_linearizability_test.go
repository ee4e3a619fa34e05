package tests

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// members are the nodes that are in the cluster now. Clients read and write registers through any of them,
// and record what they are told. In the end porcupine checks that each key behaved like one register, and no
// request may have failed.
//
// A leaver is asked until its leave has ended. Its last answers may come from the standalone node that it has
// become, whose ring versions begin again at 1: an answer with a lower version than the cluster had when the
// leave began says nothing of the cluster. A write with such an answer arrives with the next join, unless
// something later has overwritten it, so its outcome is unknown. Conditions are not sent to a leaver, since a
// standalone node judges them by its own keys.
type members struct {
	t       *testing.T
	rng     *rand.Rand // of the test's goroutine
	history *lincheck.History
	running sync.WaitGroup
	stopped context.Context
	stop    func() // the clients, and waits for them; may be called again

	mu  sync.RWMutex // held for reading during a request; guards the following
	all []*stay
	out []*harness.Node // not in the cluster; belongs to the test's goroutine

	written    atomic.Int64 // writes that were acknowledged
	stopsNodes atomic.Bool  // the test has stopped a node

	faultsMu sync.Mutex
	faults   []string // requests that failed
}

// stay is one membership of a node.
type stay struct {
	*harness.Node
	// floor is the ring version when the leave began, 0 before. A client loads it after the answer, because
	// the leave may begin meanwhile.
	floor atomic.Uint64
}

// startMembers starts clients of a cluster. Nodes that are out may join later.
func startMembers(t *testing.T, in, out []*harness.Node) *members {
	t.Helper()
	seed := harness.Seed(t)
	m := &members{t: t, rng: harness.Rand(seed, 0), history: lincheck.NewHistory(), out: out}
	for _, n := range in {
		m.all = append(m.all, &stay{Node: n})
	}
	var cancel context.CancelFunc
	m.stopped, cancel = context.WithCancel(context.Background())
	m.stop = func() { cancel(); m.running.Wait() }
	t.Cleanup(m.stop)
	for id := range 8 {
		rng := harness.Rand(seed, uint64(id)+1)
		m.running.Go(func() { m.client(id, rng) })
	}
	return m
}

// client sends one request after another to random members.
func (m *members) client(id int, rng *rand.Rand) {
	tags := make(map[string]string) // of each key, the last one seen
	for n := 0; m.stopped.Err() == nil; n++ {
		m.mu.RLock()
		to := m.all[rng.IntN(len(m.all))]
		key := fmt.Sprintf("register-%02d", rng.IntN(registerKeys))
		in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
		if to.floor.Load() > 0 { // it is leaving, and may judge the condition by what it keeps
			in = in.Unconditional()
		}
		called := m.history.Now()
		reply, verdict, err := to.Send(in)
		out := reply.Output
		if verdict == harness.Done && in.Kind == lincheck.Write {
			m.written.Add(1)
		}
		// A node that stops or leaves sends away who waits.
		sentAway := in.Wait > 0 && verdict == harness.Failed && (m.stopsNodes.Load() || to.floor.Load() > 0)
		if verdict != harness.Done && !sentAway {
			m.faultsMu.Lock()
			m.faults = append(m.faults, fmt.Sprintf("%v: through %s (leaving: %t): %+v: %v", m.history.Now(), to.Name, to.floor.Load() > 0, in, err))
			m.faultsMu.Unlock()
		}
		if verdict != harness.Done || reply.RingVersion < to.floor.Load() {
			out = lincheck.Output{Unknown: true}
			in = in.Unconditional() // a standalone node may have judged the condition
		}
		m.history.Record(id, in, out, called)
		if out.Tag != "" {
			tags[in.Key] = out.Tag
		}
		m.mu.RUnlock()
	}
}

const registerKeys = 12

// awaitTraffic waits until the clients have got enough answers since now, with acknowledged writes among them.
func (m *members) awaitTraffic() {
	m.t.Helper()
	before, _ := m.history.Size()
	want, written := before+size(1000, 300), m.written.Load()
	harness.Await(m.t, 40*time.Second, "clients go on", func() error {
		if n, _ := m.history.Size(); n < want {
			return fmt.Errorf("%d operations of %d", n, want)
		}
		if m.written.Load() == written {
			return errors.New("no write is acknowledged")
		}
		return nil
	})
}

// judge stops the clients and checks that the members agree, that no request has failed, and what the clients
// saw.
func (m *members) judge() *harness.Ring {
	m.t.Helper()
	m.awaitTraffic()
	m.stop()
	all, _ := m.history.Size()
	m.t.Logf("%d operations on %d keys in %v", all, registerKeys, m.history.Now().Round(time.Millisecond))
	var nodes []*harness.Node
	for _, one := range m.all {
		nodes = append(nodes, one.Node)
	}
	ring := harness.AwaitSettled(m.t, nodes)
	harness.CheckPeers(m.t, nodes...)
	if len(m.faults) > 0 {
		m.t.Errorf("%d requests failed, such as %q", len(m.faults), m.faults[:min(10, len(m.faults))])
	}
	faults, err := m.history.Check()
	must(m.t, err)
	for _, fault := range faults {
		m.t.Error(fault)
	}
	return ring
}

// join has a random node that is out join through a random member.
func (m *members) join() {
	m.t.Helper()
	at := m.rng.IntN(len(m.out))
	joiner := m.out[at]
	must(m.t, joiner.Join(m.all[m.rng.IntN(len(m.all))].Contact()))
	m.out = slices.Delete(m.out, at, at+1)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all = append(m.all, &stay{Node: joiner})
}

// leave has a random member leave.
func (m *members) leave() {
	m.t.Helper()
	at := m.rng.IntN(len(m.all))
	leaver := m.all[at]
	before, err := leaver.Ring()
	must(m.t, err)
	leaver.floor.Store(before.Version)
	must(m.t, leaver.Leave())
	m.mu.Lock()
	m.all = slices.Delete(m.all, at, at+1)
	m.mu.Unlock()
	m.out = append(m.out, leaver.Node)
	after, err := leaver.Ring()
	must(m.t, err)
	if after.Version >= before.Version {
		m.t.Fatalf("%s alone is at ring version %d, not below %d: its answers cannot be told from the cluster's",
			leaver.Name, after.Version, before.Version)
	}
}

// TestLinearizabilityDuringJoinsAndLeaves has ten joins and ten leaves in random order.
func TestLinearizabilityDuringJoinsAndLeaves(t *testing.T) {
	t.Parallel()
	const fewest = 2 // members
	nodes := harness.StartAll(t, 5)
	harness.JoinAll(t, nodes[:3])
	m := startMembers(t, nodes[:3], slices.Clone(nodes[3:]))
	joins := size(10, 3)
	for leaves := joins; joins+leaves > 0; {
		m.awaitTraffic()
		mayJoin := joins > 0 && len(m.out) > 0
		mayLeave := leaves > 0 && len(m.all) > fewest
		if mayJoin && (!mayLeave || m.rng.IntN(2) == 0) {
			m.join()
			joins--
		} else {
			m.leave()
			leaves--
		}
	}
	m.judge()
}

// TestTLSBetweenNodesIsEnabledByRollingRestart has clients that ask only nodes that are ready, like behind a load
// balancer. The first round gives a cluster TLS that had none, while nodes and clients may still do without.
// The second ends that.
func TestTLSBetweenNodesIsEnabledByRollingRestart(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, size(5, 3))
	m := startMembers(t, slices.Clone(nodes), nil)
	a := harness.NewCA(t)
	a.Issue("node", time.Hour)
	a.Write("secret", []byte("a secret of the tests"))
	secured := []string{"--secret-file", a.File("secret"), "--tls-cert", a.File("node.crt"), "--tls-key", a.File("node.key")}
	for _, args := range [][]string{append(slices.Clone(secured), "--plain", "--plain-nodes"), secured} {
		for _, n := range nodes {
			m.restart(n, args...)
		}
	}
	m.judge()
}

// restart stops a node in order and starts it again with other arguments. Clients use the other nodes meanwhile,
// and those forward to it until it has handed over.
//
// Clients are withdrawn before the signal, as from a load balancer. HTTP/1.1 cannot close an idle connection without
// a race, and a node drains for only half a second, which a stalled test process would miss.
func (m *members) restart(n *harness.Node, args ...string) {
	m.t.Helper()
	m.awaitTraffic()
	m.withdraw(n)
	m.stopsNodes.Store(true)
	must(m.t, n.Stop())
	n.SetArgs(args...)
	n.Restart()
	m.admit(n)
}

// withdraw keeps clients from a node, and returns once those that have asked it have their answers.
func (m *members) withdraw(n *harness.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all = slices.DeleteFunc(m.all, func(one *stay) bool { return one.Node == n })
}

// admit lets clients ask a node as soon as it has caught up.
func (m *members) admit(n *harness.Node) {
	m.t.Helper()
	harness.Await(m.t, 40*time.Second, n.Name+" has caught up", n.CheckReady)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all = append(m.all, &stay{Node: n})
}

// pauseInTurn freezes one node of a new cluster after another. Requests have to wait for it, and none may fail.
// It reports whether the map has changed.
func pauseInTurn(t *testing.T, pause time.Duration, count int) (nodes []*harness.Node, changed bool) {
	t.Helper()
	nodes = harness.Cluster(t, 3)
	before := harness.AwaitSettled(t, nodes)
	m := startMembers(t, nodes, nil)
	for i := range count {
		m.awaitTraffic()
		must(t, nodes[i%3].Freeze())
		<-time.After(pause)
		must(t, nodes[i%3].Thaw())
	}
	return nodes, m.judge().Version != before.Version
}

func TestPauseOfLeaseLengthFailsNoRequest(t *testing.T) {
	t.Parallel()
	pauseInTurn(t, 1200*time.Millisecond, size(6, 2))
}

func TestPauseBelowFailureTimeoutKeepsPartitionMap(t *testing.T) {
	t.Parallel()
	// noticed is how long a node must have stood still for the others to act: they suspect it after one
	// second of silence, and hear of it four times a second.
	const noticed = 700 * time.Millisecond
	untilJudged(t, func(t *testing.T) {
		nodes, changed := pauseInTurn(t, 500*time.Millisecond, size(12, 3))
		if !changed {
			return
		}
		stall, err := harness.Longest("dht_longest_stall_seconds", nodes)
		must(t, err)
		if stall >= noticed {
			t.Skipf("the map has changed, but the machine has stretched a pause to %v", stall)
		}
		t.Errorf("the map has changed, although no node stood still for more than %v", stall)
	})
}
