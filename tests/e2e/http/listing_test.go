//go:build e2e

package http_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestListingHasNoGapsOrDuplicatesDuringJoinAndFailover lists all keys in a loop while one node joins and another
// is killed. A restart and a leave follow. Other keys are written and deleted meanwhile. Each key that
// exists throughout must be in every listing exactly once, in order.
func TestListingHasNoGapsOrDuplicatesDuringJoinAndFailover(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	stable := harness.NumberedPairs("key", soak.Size(2000, 6000))
	harness.Load(t, stable, nodes...)
	harness.AwaitSettled(t, nodes)
	l := &listers{nodes: nodes, stableKeys: stable.Keys()}
	l.start(t, l.stream, l.followPages)
	l.await(t)

	fourth := harness.StartDurable(t, "peer4", "--retire-on-leave=false")
	must(t, fourth.Join(nodes[0].Contact()))
	l.await(t)
	nodes[1].Kill()
	l.await(t)
	nodes[1].Restart()
	harness.AwaitSettled(t, append(slices.Clone(nodes), fourth))
	must(t, fourth.Leave())
	l.await(t)
	l.stop(t)
}

// listers are clients that list all keys in a loop.
type listers struct {
	nodes      []*harness.Node
	stableKeys []string
	stopped    atomic.Bool
	running    sync.WaitGroup

	mu        sync.Mutex
	complete  map[string]int // count of listings, by kind
	truncated int
	failures  []string
}

func (l *listers) start(t *testing.T, kinds ...func(*harness.Node) ([]string, error)) {
	l.complete = make(map[string]int)
	for kind, list := range kinds {
		l.running.Go(func() {
			for i := 0; !l.stopped.Load(); i++ {
				start := time.Now()
				keys, err := list(l.nodes[i%len(l.nodes)])
				l.record(fmt.Sprint("kind ", kind), start, keys, err)
			}
		})
	}
	l.running.Go(func() { // other keys come and go
		for i := 0; !l.stopped.Load(); i++ {
			key := l.stableKeys[i%len(l.stableKeys)] + "-fleeting"
			_ = l.nodes[0].Put(key, "v") // failures are harmless here
			_ = l.nodes[0].Delete(key)
		}
	})
	t.Cleanup(func() { l.stopped.Store(true); l.running.Wait() })
}

// stream reads the whole listing in one response.
func (l *listers) stream(n *harness.Node) ([]string, error) {
	resp, err := n.Do("GET", "/db?prefix=key", nil)
	return strings.Fields(resp.Body), err
}

// followPages reads the listing page by page, each from another node, and retries a page that fails.
func (l *listers) followPages(n *harness.Node) (keys []string, err error) {
	at := slices.Index(l.nodes, n)
	for target := "/db?prefix=key&limit=300"; target != "" && !l.stopped.Load(); at++ {
		resp, err := l.nodes[at%len(l.nodes)].Do("GET", target, nil)
		if err != nil {
			time.Sleep(10 * time.Millisecond) // the node may be down
			continue
		}
		keys = append(keys, strings.Fields(resp.Body)...)
		target = nextPage(resp)
	}
	if l.stopped.Load() {
		return nil, fmt.Errorf("stopped")
	}
	return keys, nil
}

// nextPage returns the path of the next page, or "" after the last one.
func nextPage(resp harness.Response) string {
	query, _, more := strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">")
	if !more {
		return ""
	}
	return "/db" + query
}

func (l *listers) record(kind string, start time.Time, keys []string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.truncated++
		return
	}
	l.complete[kind]++
	stable := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return strings.HasSuffix(key, "-fleeting") })
	if !slices.Equal(stable, l.stableKeys) || !slices.IsSorted(keys) || len(slices.Compact(slices.Clone(keys))) != len(keys) {
		l.failures = append(l.failures, fmt.Sprintf("%s, started %v ago: %d keys, with %d of the %d stable ones", kind, time.Since(start), len(keys), len(stable), len(l.stableKeys)))
	}
}

// await waits until each lister has completed a listing that started after the call.
func (l *listers) await(t *testing.T) {
	t.Helper()
	count := func() map[string]int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return map[string]int{"kind 0": l.complete["kind 0"], "kind 1": l.complete["kind 1"]}
	}
	before := count()
	harness.Await(t, time.Minute, "all keys are listed", func() error {
		for kind, n := range count() {
			if n < before[kind]+2 {
				return fmt.Errorf("%s: %d listings", kind, n-before[kind])
			}
		}
		return nil
	})
}

func (l *listers) stop(t *testing.T) {
	t.Helper()
	l.stopped.Store(true)
	l.running.Wait()
	t.Logf("complete listings: %v; truncated: %d", l.complete, l.truncated)
	for _, failure := range l.failures[:min(len(l.failures), 5)] {
		t.Error(failure)
	}
}

func TestListingIsTheSameThroughEveryNode(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2, "--partitions", "32")
	large := strings.Repeat("0123456789", 30_000)
	harness.Load(t, harness.Pairs{"a/b/1": "one", "a/b/2": "\xff", "a/c": "", "b": large, "\xff": "x"}, nodes...)

	for _, n := range nodes {
		for query, want := range map[string]string{
			"prefix=":                             "a/b/1\r\na/b/2\r\na/c\r\nb\r\n\xff\r\n",
			"prefix=a/&delimiter=/":               "a/b/\r\na/c\r\n",
			"delimiter=/&after=a/":                "b\r\n\xff\r\n",
			"after=a/b/1x&limit=2":                "a/b/2\r\na/c\r\n", // "after" need not be a key
			"prefix=nobody":                       "",
			"after=%FF%FF":                        "",
			"prefix=" + strings.Repeat("k", 5000): "",
		} {
			if resp, err := n.Do("GET", "/db?"+query, nil); err != nil || resp.Body != want {
				t.Errorf("GET /db?%.40s: got %q, %v, want %q", query, resp.Body, err, want)
			}
		}

		resp, err := n.Do("GET", "/db?values", nil)
		must(t, err)
		got := make(map[string]int)
		for line := range strings.Lines(resp.Body) {
			var r struct {
				Key, Value, ETag string
				Key64, Value64   []byte
			}
			must(t, json.Unmarshal([]byte(line), &r))
			key := r.Key + string(r.Key64)
			got[key] = len(r.Value) + len(r.Value64)
			if one, err := n.Do("GET", harness.KeyPath(key), nil); err != nil || one.Header.Get("ETag") != `"`+r.ETag+`"` || one.Body != r.Value+string(r.Value64) {
				t.Errorf("%q: the listing and GET differ: %.200q and %.80q, %v", key, line, one.Body, err)
			}
		}
		if want := map[string]int{"a/b/1": 3, "a/b/2": 1, "a/c": 0, "b": len(large), "\xff": 1}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("lengths of the values: got %v, want %v", got, want)
		}

		one, err := n.Do("GET", harness.KeyPath("b"), nil)
		must(t, err)
		_, p, _, err := one.ServedBy()
		must(t, err)
		resp, err = n.Do("GET", fmt.Sprintf("/db?partition=%d", p), nil)
		must(t, err)
		if resp.Body != "b\r\n" {
			t.Errorf("the keys of the partition of b: got %q", resp.Body)
		}

		resp, err = n.Do("GET", "/db?ttl=5", nil)
		harness.ExpectRejection(t, "an unknown parameter", resp, err, 400)
	}
}
