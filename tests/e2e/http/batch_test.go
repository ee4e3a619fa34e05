//go:build e2e

package http_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestBatchLinesAreLinearizableAcrossKills sends batches while nodes are killed and restarted. Each line must take
// effect at most once, like a single operation.
func TestBatchLinesAreLinearizableAcrossKills(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	history := lincheck.NewHistory()
	seed := soak.Seed(t)

	var stopped atomic.Bool
	var clients sync.WaitGroup
	for id := range 6 {
		rng := harness.Rand(seed, uint64(id))
		clients.Go(func() {
			tags := make(map[string]string)
			for n := 0; !stopped.Load(); n++ {
				var all []lincheck.Input
				for line := range 1 + rng.IntN(20) {
					key := fmt.Sprintf("register-%02d", rng.IntN(30))
					in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d/%d of client %d", n, line, id))
					if !harness.CanBatch(in) {
						in = lincheck.Input{Kind: lincheck.Read, Key: key}
					}
					all = append(all, in)
				}

				start := history.Now()
				replies, outcomes, err := nodes[rng.IntN(len(nodes))].SendBatch(all)
				for i, in := range all {
					switch outcomes[i] {
					case harness.Invalid:
						t.Errorf("%+v: %v", in, err)
					case harness.Done, harness.Unknown:
						history.Record(id, in, replies[i].Output, start)
						tags[in.Key] = replies[i].Tag
					}
				}
			}
		})
	}
	stop := func() { stopped.Store(true); clients.Wait() }
	defer stop()

	await := func() {
		before, _ := history.Size()
		harness.Await(t, 40*time.Second, "clients make progress", func() error {
			if n, _ := history.Size(); n < before+1000 {
				return fmt.Errorf("%d operations", n-before)
			}
			return nil
		})
	}

	for round := range soak.Size(1, 6) {
		await()
		nodes[round%3].Kill()
		await()
		nodes[round%3].Restart()
	}
	await()
	stop()

	all, unknown := history.Size()
	t.Logf("%d operations, %d of unknown outcome", all, unknown)
	violations, err := history.Check()
	must(t, err)
	for _, violation := range violations {
		t.Error(violation)
	}
}

// TestListingOutputCanBePostedAsBatchToDeleteOrImportKeys posts the lines of a listing back, as a user does with curl.
func TestListingOutputCanBePostedAsBatchToDeleteOrImportKeys(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2, "--partitions", "32")
	n := nodes[0]
	lines := []string{"Content-Type", "application/x-ndjson"}
	pairs := oddKeys().Union(harness.NumberedPairs("plain", 600))
	harness.Load(t, pairs, nodes...)
	for i, mediaType := range []string{"text/plain", "image/png; x=\"\\\"\""} {
		_, err := n.Do("PUT", fmt.Sprintf("/db/typed%d?ttl=1h", i), []byte("\x00\xff"), "Content-Type", mediaType)
		must(t, err)
	}

	list := func(query string) string {
		resp, err := nodes[1].Do("GET", "/db?"+query, nil, "Accept", "application/x-ndjson")
		must(t, err)
		return resp.Body
	}
	post := func(query, body string) string {
		resp, err := n.Do("POST", "/db"+query, []byte(body), lines...)
		must(t, err)
		if results, sent := strings.Count(resp.Body, "\n"), strings.Count(body, "\n"); results != sent || strings.Count(resp.Body, `{"status":200`) != sent {
			t.Errorf("POST /db%s: %d results for %d lines: %.300s", query, results, sent, resp.Body)
		}
		return resp.Body
	}

	export := list("values")
	if got := strings.Count(export, "\n"); got != len(pairs)+2 {
		t.Fatalf("%d keys are listed, want %d", got, len(pairs)+2)
	}

	post("?op=delete", list("prefix="))
	if list("prefix=") != "" {
		t.Errorf("keys are left: %.300s", list("prefix="))
	}

	post("?op=restore", export)
	if again := list("values"); withoutTTL(again) != withoutTTL(export) {
		t.Errorf("restored, the listing differs:\n%.1000s\nwant:\n%.1000s", again, export)
	}

	post("", export)
	harness.VerifyValues(t, pairs, nodes...)
	resp, err := n.Do("GET", "/db/typed1", nil)
	must(t, err)
	if resp.Header.Get("Content-Type") != "image/png; x=\"\\\"\"" || !strings.HasPrefix(resp.Header.Get("DHT-TTL"), "3") || resp.Body != "\x00\xff" {
		t.Errorf("got %q with %v", resp.Body, resp.Header)
	}
}

// withoutTTL removes the remaining TTLs, which differ between two listings.
func withoutTTL(lines string) string {
	for {
		before, after, found := strings.Cut(lines, `,"ttl":3`)
		if !found {
			return lines
		}
		lines = before + strings.TrimLeft(after, "0123456789")
	}
}
