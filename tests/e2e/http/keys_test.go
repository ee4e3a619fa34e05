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

func TestKeysAndValuesRoundTripThroughEveryNode(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "32")
	pairs := oddKeys()
	harness.Load(t, pairs, nodes...)
	harness.Verify(t, pairs, nodes...)
	rng := harness.Rand(soak.Seed(t), 0)
	sizes := []int{maxValueSize, 0, 65535, 1, 1 << 20, 2, maxValueSize - 1}
	for i, bytes := range sizes {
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
	nodes := harness.Cluster(t, 3, "--partitions", "32")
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
