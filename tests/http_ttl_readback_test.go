package tests

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"pipelinedht/tests/harness"
)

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
