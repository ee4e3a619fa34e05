//go:build e2e && soak

package sdk_test

import (
	"cmp"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

// faultedTimeout is the clients' timeout in these tests.
const faultedTimeout = 20 * time.Second

// faultedCall is a call whose first request is held back, and reaches the node after the call has ended. Beforehand, its key
// has the value 1.
type faultedCall struct {
	name, method string
	args         func(key string, version uint64) args
	stored       string // what the key has after a success, and after the late copy; "": nothing
}

var faultedCalls = []faultedCall{
	{name: "read", method: "get", stored: "1", args: func(key string, _ uint64) args { return args{"key": key} }},
	{name: "listing", method: "keys", stored: "1", args: func(key string, _ uint64) args { return args{"prefix": key} }},
	{name: "watch", method: "follow", stored: "1", args: func(key string, _ uint64) args { return args{"prefix": key} }},
	{name: "put", method: "put", stored: "2", args: func(key string, _ uint64) args { return args{"key": key, "value": "2"} }},
	{name: "add", method: "add", stored: "6", args: func(key string, _ uint64) args { return args{"key": key, "by": 5} }},
	{name: "swap", method: "put", stored: "2", args: func(key string, version uint64) args {
		return args{"key": key, "value": "2", "version": version}
	}},
	{name: "delete", method: "delete", args: func(key string, version uint64) args { return args{"key": key, "version": version} }},
	{name: "renewal", method: "renew", stored: "1", args: func(key string, version uint64) args {
		return args{"key": key, "ttl": 600, "version": version}
	}},
	{name: "transaction", method: "atomic", stored: "6", args: func(key string, _ uint64) args {
		return args{"operations": []args{{"op": "add", "key": key, "by": 5}, {"op": "put", "key": key + "/other", "value": "v"}}}
	}},
	{name: "lock", method: "lock", stored: "1", args: func(key string, _ uint64) args {
		return args{"key": key + "/lock", "ttl": 9}
	}},
}

// TestReleasedProgramsSurviveFaultsAfterUpgrade runs the last release's drivers with every combination of old and current client
// and node. A call that survives a fault with the old client and node must survive it in the other combinations too.
func TestReleasedProgramsSurviveFaultsAfterUpgrade(t *testing.T) {
	commit := lastRelease(t)
	old := harness.BuildCommit(t, commit)
	source := harness.SourceOfCommit(t, commit)
	programs := filepath.Join(source, "tests/e2e/sdk/testdata")
	oldClients, newClients := clientsFor(t, programs, source), clientsFor(t, programs, moduleRoot)

	oldNode := harness.StartSpec(t, harness.Spec{Name: "peer1", Durable: true, Program: old, Args: []string{"--partitions", "4"}})
	newNode := harness.StartSpec(t, harness.Spec{Name: "peer1", Durable: true, Args: []string{"--partitions", "4"}})
	released := newSetups(t, "release", oldClients, oldNode)
	upgraded := [][]*setup{
		newSetups(t, "new clients", newClients, oldNode),
		newSetups(t, "new node", oldClients, newNode),
		newSetups(t, "both new", newClients, newNode),
	}

	runFaults(t, slices.Concat(released, slices.Concat(upgraded...)), oldNode, newNode)

	for i, before := range released {
		for _, setups := range upgraded {
			setups[i].checkNoWorseThan(t, before)
		}
	}
}

// setup is a program in one language, with one version of its client and one of the node.
type setup struct {
	name   string
	driver *driver
	node   *harness.Node
	direct *client.Client

	mu     sync.Mutex
	errors map[string]string // by fault and call; "" for a success
}

// newSetups returns one for each language, always in the same order.
func newSetups(t *testing.T, name, folder string, node *harness.Node) (all []*setup) {
	t.Helper()
	harness.Need(t, "node")
	direct := client.New(node.Address())
	t.Cleanup(direct.Close)

	for _, program := range []struct {
		language string
		line     []string
	}{
		{"go", []string{filepath.Join(folder, "driver")}},
		{"python3", []string{python(t), "-S", filepath.Join(folder, "driver.py")}},
		{"asyncio", []string{python(t), "-S", filepath.Join(folder, "driver.py"), "asyncio"}},
		{"node", []string{"node", filepath.Join(folder, "driver.mjs"), filepath.Join(folder, "dht.mjs")}},
	} {
		d := startDriver(t, program.line, nil)
		all = append(all, &setup{name: name + ", " + program.language, driver: d, node: node, direct: direct, errors: map[string]string{}})
	}
	return all
}

// runFaults records the outcome of each call under each fault. The calls mostly wait for timers, so they overlap.
func runFaults(t *testing.T, setups []*setup, nodes ...*harness.Node) {
	const stagger = 30 * time.Millisecond // if all began at once, the load would make healthy nodes look silent
	var running sync.WaitGroup
	for _, c := range faultedCalls {
		for _, s := range setups {
			running.Go(func() { s.callWithDelayedDuplicate(t, c, false) })
			running.Go(func() { s.callWithDelayedDuplicate(t, c, true) })
			time.Sleep(stagger)
		}
	}
	running.Wait()

	// A plain put is never sent twice, so it shows whether a client notices that its idle connection was closed.
	for _, s := range setups {
		s.put(t, "put before a restart")
	}
	for _, n := range nodes {
		must(t, n.Stop())
		n.Restart()
	}
	for _, s := range setups {
		s.put(t, "put after a restart")
	}
}

// callWithDelayedDuplicate makes a call whose first request is held back and delivered afterwards. The client has two
// addresses, or a single load balancer address if alone is set.
func (s *setup) callWithDelayedDuplicate(t *testing.T, c faultedCall, alone bool) {
	name := c.name + " at a silent node"
	relay := newRelay(t, s.node.Address())
	dst := target{Nodes: []string{relay.listen(alone)}, Timeout: faultedTimeout.Seconds(), RetryAllWrites: true}
	if alone {
		name = c.name + " on a silent connection"
	} else {
		dst.Nodes = append(dst.Nodes, relay.listen(alone))
	}

	t.Run(s.name+", "+name, func(t *testing.T) {
		key := t.Name() + "."
		version, err := s.direct.Put(t.Context(), key, []byte("1"), client.PutOptions{})
		must(t, err)

		relay.hold(`\w+ /db`)
		end := firstOutcome(s.driver.start(t, dst, c.method, c.args(key, uint64(version))))
		s.record(name, end)
		if end != "" {
			return
		}

		relay.deliver()
		value, err := s.direct.Get(t.Context(), key)
		must(t, err)
		if string(value.Bytes) != c.stored {
			t.Errorf("the call has succeeded, but the key has %q, want %q", value.Bytes, c.stored)
		}
	})
}

// firstOutcome returns the error of a call, or "" at its first result. Locks and watches have no deadline, and those of a
// release may wait for minutes.
func firstOutcome(c *call) string {
	select {
	case line := <-c.lines:
		if line.End != nil {
			return cmp.Or(*line.End, "no result")
		}
		return ""
	case <-time.After(faultedTimeout * 3 / 2):
		return "it still waits"
	}
}

func (s *setup) put(t *testing.T, name string) {
	_, end := s.driver.do(t, target{Nodes: []string{s.node.Address()}}, "put", args{"key": s.name, "value": "v"})
	s.record(name, end)
}

func (s *setup) record(name, end string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.errors[name] = end
}

// successes returns the names of the calls that have succeeded.
func (s *setup) successes() (names []string) {
	for name, end := range s.errors {
		if end == "" {
			names = append(names, name)
		}
	}
	return names
}

func (s *setup) checkNoWorseThan(t *testing.T, release *setup) {
	worked := release.successes()
	t.Logf("%s: %d of %d calls succeed; with the release, %d", s.name, len(s.successes()), len(s.errors), len(worked))
	if len(worked) < len(faultedCalls) {
		t.Errorf("%s: too few calls succeed for a comparison: %q", release.name, release.errors)
	}

	for _, name := range worked {
		if end := s.errors[name]; end != "" {
			t.Errorf("%s: %s succeeds with the release, but now: %s", s.name, name, end)
		}
	}
}
