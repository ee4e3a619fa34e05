//go:build e2e

package http_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// maxValueSize is the default of --max-value.
const maxValueSize = 16 << 20

// TestHTTPContractOfOneNode shares one node among its subtests, and deletes all keys before each.
func TestHTTPContractOfOneNode(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	for _, part := range []struct {
		name  string
		check func(*testing.T, *harness.Node)
	}{
		{"it is ready and says that it keeps data in memory", checkReady},
		{"it lists itself and no keys", func(t *testing.T, n *harness.Node) {
			harness.CheckPeers(t, n)
			harness.VerifyListed(t, nil, n)
		}},
		{"a missing key differs from an empty value", checkMissing},
		{"keys are put and deleted", checkPutAndDelete},
		{"POST is PUT, and HEAD is GET without a body", checkPostAndHead},
		{"responses name ring version, partition and server", checkHeaders},
		{"every byte string is a value", checkAnyValue},
		{"a listing encodes what would break its lines", checkListing},
		{"the map has an ETag and shows where a key is", checkRing},
		{"a leave changes nothing", checkStandaloneLeave},
	} {
		t.Run(part.name, func(t *testing.T) {
			harness.ClearKeys(t, n)
			part.check(t, n)
		})
	}
}

func checkReady(t *testing.T, n *harness.Node) {
	t.Logf("ready in %v (promised: less than 500 ms)", n.StartupTime)
	resp, err := n.Do("GET", "/", nil)
	if err != nil || resp.Status != 200 {
		t.Errorf("GET /: got %d %q, %v, want 200", resp.Status, resp.Body, err)
	}
	for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
		_, err := n.Do("GET", path, nil)
		must(t, err)
	}
	n.AwaitLog("in memory: all data is lost when it stops")
}

func checkMissing(t *testing.T, n *harness.Node) {
	path := harness.KeyPath("nothing")
	resp, err := n.Do("GET", path, nil)
	must(t, err)
	if resp.Status != 200 || resp.Body != "" || resp.Header.Get("DHT-Found") != "false" || resp.Header.Get("ETag") != "" {
		t.Errorf("missing key: got %d %q, DHT-Found %q, ETag %q; want 200, no body, false, no ETag",
			resp.Status, resp.Body, resp.Header.Get("DHT-Found"), resp.Header.Get("ETag"))
	}
	resp, err = n.Do("GET", path, nil, "Prefer", "handling=strict")
	if got := harness.StatusOf(t, resp, err); got != 404 {
		t.Errorf("missing key with Prefer: handling=strict: got %d, want 404", got)
	}
	must(t, n.Delete("nothing"))
	must(t, n.Put("nothing", ""))
	resp, err = n.Do("GET", path, nil, "Prefer", "handling=strict")
	must(t, err)
	if resp.Body != "" || resp.Header.Get("DHT-Found") == "false" || resp.Header.Get("ETag") == "" {
		t.Errorf("empty value: got %q, DHT-Found %q, ETag %q; want no body, found, an ETag",
			resp.Body, resp.Header.Get("DHT-Found"), resp.Header.Get("ETag"))
	}
}

func checkPutAndDelete(t *testing.T, n *harness.Node) {
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
	deleted := pairs.Keys()[:50]
	for _, key := range deleted {
		must(t, n.Delete(key))
		delete(pairs, key)
	}
	harness.Verify(t, pairs, n)
	harness.VerifyMissing(t, deleted, n)
}

func checkPostAndHead(t *testing.T, n *harness.Node) {
	for _, step := range []struct{ method, value string }{{"POST", "one"}, {"PUT", "two"}, {"POST", "three"}} {
		_, err := n.Do(step.method, harness.KeyPath("k"), []byte(step.value))
		must(t, err)
		harness.Verify(t, harness.Pairs{"k": step.value}, n)
	}
	for _, key := range []string{"k", "missing"} {
		get, err := n.Do("GET", harness.KeyPath(key), nil)
		must(t, err)
		head, err := n.Do("HEAD", harness.KeyPath(key), nil)
		must(t, err)
		if head.Status != get.Status || head.Body != "" {
			t.Errorf("HEAD of %s: got %d %q, want %d and no body", key, head.Status, head.Body, get.Status)
		}
		for _, name := range []string{"ETag", "DHT-Found", "Content-Length", "DHT-Served-By"} {
			if got, want := head.Header.Get(name), get.Header.Get(name); got != want {
				t.Errorf("HEAD of %s: %s: got %q, want %q as with GET", key, name, got, want)
			}
		}
	}
}

func checkHeaders(t *testing.T, n *harness.Node) {
	for _, method := range []string{"PUT", "GET", "HEAD", "DELETE"} {
		resp, err := n.Do(method, harness.KeyPath("k"), nil)
		must(t, err)
		if by, p, version, err := resp.ServedBy(); by != n.Name || version == 0 || err != nil {
			t.Errorf("%s of a key: served by %q, partition %d, ring version %d, %v", method, by, p, version, err)
		}
	}
}

// oddKeys are byte strings that an HTTP library, a router or a listing might clean, split, fold or redirect.
func oddKeys() harness.Pairs {
	keys := []string{
		"/", "//", ".", "..", "./", "../..", "a/b", "a//b", "/a", "a/", "a/../b", "a/./b", "/../a",
		"?", "a?b=c", "#", "a#b", "%", "%2F", "%252F", "%zz", "+", "a+b", " ", "a b", " a ", "&", "=", ";", ":",
		"\x00", "a\x00b", "\r\n", "a\r\nb", "\n", "\t", "\x7f", "\xff", "\xff\xfe", "\xc3\x28", "\xf0\x9f",
		"ü", "日本語", "🗝", "e\u0301", "\u00e9", "\u2028", "\"", "'", "\\", "<b>", "{key}", "*", "[::1]",
		"A", "a", "db", "db/db", "peers", "join", "-", "0", strings.Repeat("x", 4096), strings.Repeat("/", 4096),
	}
	pairs := make(harness.Pairs)
	for b := range 256 {
		keys = append(keys, string([]byte{byte(b)}), string([]byte{'k', byte(b), 'k'}))
	}
	for _, key := range keys {
		pairs[key] = "the value of " + key
	}
	return pairs
}

func checkAnyValue(t *testing.T, n *harness.Node) {
	var all bytes.Buffer
	for b := range 256 {
		all.WriteByte(byte(b))
		all.WriteString("\r\n")
	}
	pairs := harness.Pairs{"bytes": all.String(), "lines": "\r\n\r\n", "nul": "\x00"}
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
}

func checkListing(t *testing.T, n *harness.Node) {
	for key, want := range map[string]string{
		"a\r\nb": "a%0D%0Ab", "50%": "50%25", "nul\x00": "nul%00", "a b+c/d": "a b+c/d", "ü": "ü",
	} {
		must(t, n.Put(key, ""))
		resp, err := n.Do("GET", "/db", nil)
		must(t, err)
		if resp.Body != want+"\r\n" {
			t.Errorf("listing of key %q: got %q, want %q", key, resp.Body, want+"\r\n")
		}
		must(t, n.Delete(key))
	}
}

func checkRing(t *testing.T, n *harness.Node) {
	resp, err := n.Do("GET", "/dht/ring", nil)
	must(t, err)
	again, err := n.Do("GET", "/dht/ring", nil, "If-None-Match", resp.Header.Get("ETag"))
	if got := harness.StatusOf(t, again, err); got != 304 {
		t.Errorf("GET /dht/ring with If-None-Match: %s: got %d, want 304", resp.Header.Get("ETag"), got)
	}
	key, err := n.Do("GET", harness.KeyPath("a/b"), nil)
	must(t, err)
	resp, err = n.Do("GET", "/dht/ring?key=a%2Fb", nil)
	must(t, err)
	_, p, _, err := key.ServedBy()
	must(t, err)
	if want := fmt.Sprintf(`"partition":%d,`, p); !strings.Contains(strings.ReplaceAll(resp.Body, " ", ""), want) {
		t.Errorf("GET /dht/ring?key=a%%2Fb: got %s, want %s in it", resp.Body, want)
	}
	for path, fields := range map[string][]string{
		"/dht/raft": {"state", "term", "leader"}, "/dht/ring": {"version", "peers", "table"}, "/dht/status": {"settled"},
	} {
		var body map[string]any
		must(t, n.JSON(path, &body))
		for _, field := range fields {
			if _, ok := body[field]; !ok {
				t.Errorf("GET %s: no field %q", path, field)
			}
		}
	}
}

func checkStandaloneLeave(t *testing.T, n *harness.Node) {
	pairs := harness.NumberedPairs("key", 20)
	harness.Load(t, pairs, n)
	before, err := n.Ring()
	must(t, err)
	for _, method := range []string{"GET", "POST"} {
		_, err := n.Do(method, "/dht/leave", nil)
		must(t, err)
	}
	after, err := n.Ring()
	must(t, err)
	if before.Version != after.Version || before.Cluster != after.Cluster {
		t.Errorf("ring: got version %d of cluster %s, want %d of %s as before",
			after.Version, after.Cluster, before.Version, before.Cluster)
	}
	harness.Verify(t, pairs, n)
}

func TestKeysAndValuesRoundTripThroughEveryNode(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3)
	pairs := oddKeys()
	harness.Load(t, pairs, nodes...)
	harness.Verify(t, pairs, nodes...)
	rng := harness.Rand(soak.Seed(t), 0)
	sizes := []int{maxValueSize, 0, 65535, 1, 1 << 20, 2, maxValueSize - 1}
	for i, bytes := range sizes[:soak.Size(4, len(sizes))] {
		value := harness.RandomBytes(rng, bytes)
		_, err := nodes[i%3].Do("PUT", harness.KeyPath("large"), value)
		must(t, err)
		got, err := nodes[(i+1)%3].Do("GET", harness.KeyPath("large"), nil)
		must(t, err)
		if sha256.Sum256([]byte(got.Body)) != sha256.Sum256(value) {
			t.Errorf("%d bytes written through %s: got %d other bytes", bytes, nodes[i%3].Name, len(got.Body))
		}
	}
}

// The buffer of a large value must not be reused before the value is sent. Each byte identifies its value, so a
// buffer shared by concurrent reads and writes would show.
func TestLargeValuesDoNotShareBuffers(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3)
	var clients sync.WaitGroup
	for c := range 6 {
		clients.Go(func() {
			key := fmt.Sprint("large", c/2) // each has two writers
			for i := range 15 {
				value := bytes.Repeat([]byte{byte(100*(c/2) + i)}, 1<<20)
				if err := nodes[(c+i)%3].Put(key, string(value)); err != nil {
					t.Error(err)
				}
				got, found, err := nodes[(c+i/3)%3].Get(key)
				if err != nil || !found {
					t.Errorf("%s: found %t, %v", key, found, err)
					continue
				}
				if got[0] < byte(100*(c/2)) || got[0] >= byte(100*(c/2)+15) || strings.Count(got, got[:1]) != 1<<20 {
					t.Errorf("%s has %d bytes that begin with %d, and others among them", key, len(got), got[0])
				}
			}
		})
	}
	clients.Wait()
}

// The node that bootstraps the cluster sets the default. A client can override it per request.
func TestMissingKeyStatusIsConfigurable(t *testing.T) {
	t.Parallel()
	first := harness.Start(t, "peer1", "--missing", "404")
	second := harness.Start(t, "peer2")
	must(t, second.Join(first.Contact()))
	for handling, want := range map[string]int{"": 404, "handling=strict": 404, "handling=lenient": 200} {
		for _, method := range []string{"GET", "DELETE"} {
			resp, err := second.Do(method, "/db/nothing", nil, "Prefer", handling)
			if got := harness.StatusOf(t, resp, err); got != want || resp.Header.Get("DHT-Found") != "false" {
				t.Errorf("%s with Prefer: %q: got %d, DHT-Found %q, want %d", method, handling, got, resp.Header.Get("DHT-Found"), want)
			}
		}
	}
	harness.RunCLI(t, second, harness.ExitNotFound, "get", "nothing")
	harness.RunCLI(t, second, harness.ExitOK, "del", "nothing")
	other := harness.Start(t, "peer3", "--missing", "200")
	if err := other.Join(first.Contact()); err == nil || !strings.Contains(err.Error(), "--missing 404") {
		t.Errorf("a node with --missing 200 joins: %v, want a word on the flag", err)
	}
}
