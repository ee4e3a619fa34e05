//go:build e2e

package http_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// A lock is a key with a TTL, written only if absent. No other client may acquire it before it expires, and any client
// can afterwards, even if its primary was killed meanwhile.
func TestLockDoesNotExpireEarlyAfterFailover(t *testing.T) {
	t.Parallel()
	const ttl = 4 * time.Second
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	taken := make(map[string]time.Time)
	for i := range 30 { // so that each node is primary for some
		key := fmt.Sprint("lock-", i)
		taken[key] = time.Now()
		_, err := nodes[i%3].Do("PUT", harness.KeyPath(key), []byte("mine"), "If-None-Match", "*", "DHT-TTL", ttl.String())
		must(t, err)
	}

	nodes[2].Kill()
	rest := nodes[:2]
	err := harness.EachKey(slices.Sorted(maps.Keys(taken)), len(taken), func(i int, key string) error {
		return harness.PollEvery(50*time.Millisecond, ttl+time.Minute, func() error {
			_, err := rest[i%2].Do("PUT", harness.KeyPath(key), []byte("yours"), "If-None-Match", "*")
			if err != nil { // an earlier attempt may have acquired the lock and lost the response
				if value, _, failed := rest[i%2].Get(key); failed == nil && value == "yours" {
					err = nil
				}
			}
			if held := time.Since(taken[key]); err == nil && held < ttl {
				return harness.Permanent(fmt.Errorf("%s was acquired again after %v, with a TTL of %v", key, held, ttl))
			}
			return err
		})
	})
	must(t, err)

	nodes[2].Restart()
	for _, n := range nodes {
		for key := range taken {
			value, found, err := n.Get(key)
			must(t, err)
			if !found || value != "yours" {
				t.Errorf("%s through %s: got %q, want the new owner's value", key, n.Name, value)
			}
		}
	}
}

// A session is a value with a TTL. One request renews it and reads it. A value without a TTL stays.
func TestSessionTTLIsRenewedOrRemoved(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	const representation = "return=representation"
	const sessionTTL = 2 * time.Second
	login := func(key string) {
		_, err := nodes[0].Do("PUT", "/db/"+key, []byte("anna"), "DHT-TTL", sessionTTL.String())
		must(t, err)
	}

	var resp harness.Response
	harness.Await(t, time.Minute, "a session loses its TTL before it expires", func() (err error) {
		start := time.Now()
		login("stays")
		resp, err = nodes[1].Do("PATCH", "/db/stays", nil, "DHT-TTL", "none", "Prefer", representation)
		if err != nil && time.Since(start) < sessionTTL {
			return harness.Permanent(err)
		}
		return err
	})
	login("ends") // written second, so it expires after "stays" would have
	if ttl := resp.Header.Get("DHT-TTL"); resp.Body != "anna" || ttl != "" {
		t.Errorf("without a TTL: got %q with DHT-TTL %q, want anna without", resp.Body, ttl)
	}

	resp, err := nodes[2].Do("GET", "/db/ends", nil, "If-None-Match", "*", "Prefer", "wait=30") // returns when the key has expired
	must(t, err)
	if resp.Header.Get("DHT-Found") != "false" {
		t.Errorf("a value with a TTL of 2 s is there after 30 s: %q", resp.Body)
	}

	resp, err = nodes[2].Do("PATCH", "/db/stays", nil, "DHT-TTL", "1h", "Prefer", representation)
	must(t, err)
	if ttl := resp.Header.Get("DHT-TTL"); resp.Body != "anna" || ttl != "3600" {
		t.Errorf("renewed: got %q with DHT-TTL %q, want anna with 3600", resp.Body, ttl)
	}
}

func TestTTLNeverReadsBackLongerThanSet(t *testing.T) {
	t.Parallel()
	const days30, key = 30 * 24 * 3600, "/db/k"
	first, second := harness.Start(t, "first", "--partitions", "4"), harness.Start(t, "second", "--partitions", "4")

	do := func(n *harness.Node, method, path, body string, headers ...string) harness.Response {
		t.Helper()
		resp, err := n.Do(method, path, []byte(body), headers...)
		must(t, err)
		return resp
	}
	run := func(n *harness.Node, stdin string, args ...string) string {
		t.Helper()
		r := harness.Exec(t, stdin, append(args, "--addr", n.Address())...)
		if r.Exit != 0 {
			t.Fatalf("dht %v: got %+v", args, r)
		}
		return r.Stdout
	}

	ttlMember := regexp.MustCompile(`"ttl":(\d+)`)
	check := func(n *harness.Node, after string) {
		t.Helper()
		for source, text := range map[string]string{
			"header":  `"ttl":` + do(n, "GET", key, "").Header.Get("DHT-TTL"),
			"listing": do(n, "GET", "/db?prefix=k&values", "").Body,
			"batch":   do(n, "POST", "/db?op=get", `{"key":"k"}`, "Content-Type", "application/x-ndjson").Body,
		} {
			ttl := 0
			if match := ttlMember.FindStringSubmatch(text); match != nil {
				ttl, _ = strconv.Atoi(match[1])
			}
			if ttl > days30 || ttl < days30-600 { // allows for a slow test
				t.Errorf("%s after %s: got the TTL %d, want at most %d, and about as much", source, after, ttl, days30)
			}
		}
	}

	do(first, "PUT", key, "1", "DHT-TTL", fmt.Sprint(days30))
	check(first, "a write")
	do(first, "PUT", key, "2", "DHT-TTL", "keep")
	check(first, "a write that keeps the TTL")
	do(first, "PATCH", key, "", "DHT-TTL", "30d")
	check(first, "a renewal")

	for range 3 {
		run(first, run(first, "", "export"), "import", "-")
		check(first, "export and import")
	}

	backup := filepath.Join(harness.Dir(t, "backup"), "file")
	run(first, "", "backup", backup)
	run(second, "", "restore", backup)
	check(second, "backup and restore")

	do(first, "DELETE", key, "")
	do(second, "PUT", key, "3", "DHT-TTL", "keep")
	must(t, second.Join(first.Contact()))
	check(first, "a join")
}
