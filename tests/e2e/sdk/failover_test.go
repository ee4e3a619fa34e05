//go:build e2e

package sdk_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestSDKFailsOverWhenNodesAreKilled kills the node that a client uses, and then the next one. Meanwhile the client
// increments a counter under a lock, watches it, lists keys, and reads and writes registers. All guarantees of
// docs/reference/clients.md must hold.
func TestSDKFailsOverWhenNodesAreKilled(t *testing.T) {
	t.Parallel()
	withClusterEachMux(t, func(t *testing.T, d *driver) {
		nodes := harness.DurableCluster(t, 3, "--partitions", "8")
		harness.AwaitSettled(t, nodes)
		dst := target{Nodes: harness.Addresses(nodes)}
		all := startSDKWorkload(t, d, dst)
		watch := d.start(t, dst, "follow", args{"prefix": "counter"})
		counted := 0
		for i := range soak.Size(1, 3) {
			nodes[i].Kill()
			for range 5 {
				counted++
				incrementUnderLock(t, d, dst, counted)
			}
			nodes[i].Restart()
			harness.AwaitSettled(t, nodes)
		}
		awaitCounter(t, watch, counted)
		all.verify()
	})
}

// TestSDKFailsOverWhenNodeLeaves makes the node that a client uses leave. Later writes and locks must go to the
// cluster, not to that node.
func TestSDKFailsOverWhenNodeLeaves(t *testing.T) {
	t.Parallel()
	withClusterEachMux(t, func(t *testing.T, d *driver) {
		nodes := harness.Cluster(t, 3, "--partitions", "8")
		harness.AwaitSettled(t, nodes)
		dst := target{Nodes: harness.Addresses(nodes)}
		all := startSDKWorkload(t, d, dst)
		incrementUnderLock(t, d, dst, 1)
		must(t, nodes[0].Leave())
		incrementUnderLock(t, d, dst, 2)
		if got, _, err := nodes[1].Get("counter"); err != nil || got != "2" {
			t.Errorf("the cluster has the counter at %s, %v, want 2", got, err)
		}
		all.verify()
	})
}

// sdkWorkload runs goroutines that use registers and listings through the client of one language.
type sdkWorkload struct {
	t       *testing.T
	driver  *driver
	target  target
	history *lincheck.History
	running sync.WaitGroup
	stopped context.Context
	stop    func()
}

const listedKeys = 50 // keys that nobody changes

func startSDKWorkload(t *testing.T, d *driver, dst target) *sdkWorkload {
	t.Helper()
	w := &sdkWorkload{t: t, driver: d, target: dst, history: lincheck.NewHistory()}
	w.stopped, w.stop = context.WithCancel(context.Background())
	for i := range listedKeys {
		if _, end := d.do(t, dst, "put", args{"key": fmt.Sprintf("listed/%02d", i), "value": "v"}); end != "" {
			t.Fatalf("put: %s", end)
		}
	}

	seed := soak.Seed(t)
	for id := range 4 {
		rng := harness.Rand(seed, uint64(id))
		w.running.Go(func() {
			tags := make(map[string]string) // the last ETag seen for each key
			for n := 0; w.stopped.Err() == nil; n++ {
				key := []string{"register-1", "register-2", "register-3", "register-" + lincheck.Counter}[rng.IntN(4)]
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of user %d", n, id))
				if in.Kind != lincheck.Renew {
					w.execute(id, in, tags)
				}
				if n%20 == 0 {
					w.list()
				}
			}
		})
	}

	t.Cleanup(func() { w.stop(); w.running.Wait() })
	return w
}

// execute makes one call and records its result in the history.
func (w *sdkWorkload) execute(id int, in lincheck.Input, tags map[string]string) {
	in.TTL, in.Wait = 0, 0
	with := args{"key": in.Key}
	if in.Tag != "" && in.Kind != lincheck.Read {
		with["version"] = json.RawMessage(strings.Trim(in.Tag, `"`))
	}

	method := "get"
	switch in.Kind.Unconditional() {
	case lincheck.Write:
		method = "put"
		with["value"] = in.Value
		if in.Kind == lincheck.Create {
			with["absent"] = true
		}
	case lincheck.Remove:
		method = "delete"
	case lincheck.Add:
		method = "add"
		with["by"] = in.By
	default:
		in.Tag = "" // the client has no conditional read
	}

	start := w.history.Now()
	result, end := w.driver.do(w.t, w.target, method, with)
	out := lincheck.Output{Found: result != "false" && result != "null", Unknown: strings.HasPrefix(end, "Unknown")}
	switch {
	case strings.HasPrefix(end, "ConditionFailed"):
		return // not recorded: had it taken effect, a read would show a value that no write has written
	case end != "" && (!out.Unknown || method == "get"):
		w.t.Errorf("%s %v: %s", method, with, end)
		return
	case out.Unknown:
	case method == "get" && out.Found:
		var record struct {
			Value   string
			Version json.Number
		}
		if err := json.Unmarshal([]byte(result), &record); err != nil {
			w.t.Errorf("get: got %s, %v", result, err)
		}
		out.Value, out.Tag = record.Value, strconv.Quote(record.Version.String())
	case method == "put":
		out.Tag = strconv.Quote(result)
	case method == "add":
		out.Value = result
	}

	w.history.Record(id, in, out, start)
	tags[in.Key] = out.Tag
}

// list expects each of the unchanged keys exactly once.
func (w *sdkWorkload) list() {
	keys, end := w.driver.do(w.t, w.target, "keys", args{"prefix": "listed/"})
	if end != "" || strings.Count(keys, "listed/") != listedKeys || !strings.HasPrefix(keys, `["listed/00","listed/01",`) {
		w.t.Errorf("the list has %d keys, want %d: %s %s", strings.Count(keys, "listed/"), listedKeys, keys, end)
	}
}

// verify stops the workload and checks that its history is linearizable.
func (w *sdkWorkload) verify() {
	w.stop()
	w.running.Wait()
	all, unknown := w.history.Size()
	w.t.Logf("%d operations, %d of unknown outcome", all, unknown)
	violations, err := w.history.Check()
	must(w.t, err)
	for _, violation := range violations {
		w.t.Error(violation)
	}
}

// awaitCounter waits until a watch shows the counter at want. The counter must never decrease.
func awaitCounter(t *testing.T, watch *call, want int) {
	t.Helper()
	for last := 0; last < want; {
		state, end := watch.next(t)
		var now int
		if _, err := fmt.Sscanf(state, `{"counter":"%d"}`, &now); state != "{}" && err != nil || now < last {
			t.Fatalf("the watch shows %s %s after %d", state, end, last)
		}
		last = now
	}
}

// incrementUnderLock has a client read the counter and write next, which must be one more.
func incrementUnderLock(t *testing.T, d *driver, dst target, next int) {
	t.Helper()
	lock := d.start(t, dst, "lock", args{"key": "lock", "ttl": 20})
	if _, end := lock.next(t); end != "" {
		t.Fatalf("lock: %s", end)
	}
	counter := func() (n int) {
		record, end := d.do(t, dst, "get", args{"key": "counter"})
		if _, err := fmt.Sscanf(record, `{"key":"counter","value":"%d"`, &n); record != "null" && err != nil {
			t.Fatalf("get: got %s %s", record, end)
		}
		return n
	}
	if got := counter(); got != next-1 {
		t.Fatalf("the counter is %d, want %d", got, next-1)
	}
	for counter() < next { // retry if a write with an unknown outcome had no effect
		_, end := d.do(t, dst, "put", args{"key": "counter", "value": strconv.Itoa(next)})
		if end != "" && !strings.HasPrefix(end, "Unknown") {
			t.Fatalf("put: %s", end)
		}
	}
	d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	if _, end := lock.next(t); end != "" {
		t.Errorf("unlock: %s", end)
	}
}

// The cluster would never see a write to a node that has left it.
func TestSDKSkipsNodeThatLeft(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200", "503", "200")
		nodes.move("a", "")
		for range 2 {
			d.expect(t, target{Nodes: nodes.nodes}, "put", args{"key": "k", "value": "v"}, "7")
		}
		nodes.move("b", "") // and a has joined again
		d.expect(t, target{Nodes: nodes.nodes}, "put", args{"key": "k", "value": "v"}, "7")
		if want := "b POST, b POST, b POST, a POST"; nodes.methods() != want {
			t.Errorf("got the requests %s, want %s", nodes.methods(), want)
		}
	})
}

// A client follows its nodes into another cluster only if all of them move, and a lock does not move with it.
func TestSDKSwitchesClusterWhenAllItsNodesHaveMoved(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200")
		dst := target{Nodes: nodes.nodes}
		lock := acquire(t, d, nodes, 0.9)
		nodes.move("ab", "c2")
		d.expect(t, dst, "put", args{"key": "k", "value": "v"}, "7")
		lock.awaitLoss(t)
		lock.release(t, "LockLost")
		nodes.move("ab", "")
		result, end := d.do(t, dst, "put", args{"key": "k", "value": "v"})
		if result != "" || !strings.HasPrefix(end, "TableError") || !strings.Contains(end, "give other addresses") {
			t.Errorf("all nodes are alone: put returns %s %s", result, end)
		}
	})
}
