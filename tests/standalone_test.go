package tests_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// TestStandaloneNodeServesBasicAPI shares one node among its subtests, and deletes all keys before each.
func TestStandaloneNodeServesBasicAPI(t *testing.T) {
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
	if resp.Status != 200 || resp.Body != "" || resp.Header.Get("DHT-Found") != "false" || resp.VersionTag() != "" {
		t.Errorf("missing key: got %d %q, DHT-Found %q, ETag %q; want 200, no body, false, no version",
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
	if resp.Body != "" || resp.Header.Get("DHT-Found") == "false" || resp.VersionTag() == "" {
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
