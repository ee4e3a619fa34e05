//go:build e2e

package cli_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestBackupSurvivesKillAndRestoresIntoAnotherCluster stalls a backup halfway, kills the node that it reads
// through, and joins another. The remaining partitions must be read elsewhere. Meanwhile a client writes the first
// and the last key of one partition in turn, to show that each partition is a point-in-time snapshot.
func TestBackupSurvivesKillAndRestoresIntoAnotherCluster(t *testing.T) {
	t.Parallel()
	const partitions = 8
	nodes := harness.Cluster(t, 3, "--partitions", strconv.Itoa(partitions))
	rng := harness.Rand(soak.Seed(t), 0)
	pairs := harness.Pairs{"\x00\xff/%41": "\x00\xff\r\n", "ü": "", "large": string(harness.RandomBytes(rng, 2<<20))}
	for key := range harness.NumberedPairs("key", 300) {
		pairs[key] = string(harness.RandomBytes(rng, 20<<10))
	}
	harness.Load(t, pairs, nodes...)
	_, err := nodes[0].Do("PUT", "/db/session", []byte("anna"), "DHT-TTL", "1h", "Content-Type", "text/x-name")
	must(t, err)

	first, last := "!0", "~0"
	for i := 1; harness.PartitionOf(first, partitions) != harness.PartitionOf(last, partitions); i++ {
		last = fmt.Sprint("~", i)
	}
	harness.Load(t, harness.Pairs{first: "0", last: "0"}, nodes...) // the backup may start before the writer does

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			for _, key := range []string{first, last} {
				for nodes[1].Put(key, strconv.Itoa(n)) != nil {
					if ctx.Err() != nil {
						return // last must not overtake a first that has failed
					}
				}
			}
		}
	})

	dir := harness.Dir(t, "backup")
	file := filepath.Join(dir, "file")
	var backup harness.Result
	running.Go(func() {
		backup = harness.Shell(t, `cd "$1"; { "$0" backup - --consistent=false --addr "$2" || touch failed; } |
			{ head -c 2000000; touch half; until test -e go; do sleep 0.05; done; cat; } > file; test ! -e failed`, dir, nodes[0].Address())
	})
	harness.Await(t, 20*time.Second, "half a backup", func() error { _, err := os.Stat(filepath.Join(dir, "half")); return err })

	nodes[0].Kill()
	must(t, harness.Start(t, "peer4").Join(nodes[1].Contact()))
	stop()
	must(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o600))
	running.Wait()
	if backup.Exit != 0 {
		t.Fatalf("backup: got %+v", backup)
	}

	other := harness.Cluster(t, 2, "--partitions", "3")
	whole, err := os.ReadFile(file)
	must(t, err)
	damaged := bytes.Clone(whole)
	damaged[len(whole)/3] ^= 1
	for name, text := range map[string][]byte{
		"nothing": nil, "a beginning": whole[:len(whole)/2], "no end": whole[:len(whole)-1], "more": append(bytes.Clone(whole), whole...),
		"another byte": damaged,
	} {
		r := harness.Exec(t, string(text), "restore", "-", "--addr", other[0].Address())
		if r.Exit != 1 || !strings.Contains(r.Stderr, "nothing was written") {
			t.Errorf("restore of a file with %s: got %+v", name, r)
		}
	}
	harness.VerifyListed(t, nil, other...)

	r := harness.Exec(t, "", "restore", file, "--addr", other[0].Address())
	if want := fmt.Sprintf("%d keys are now as in the backup, 0 have a later value, 0 failed\n", len(pairs)+3); r.Exit != 0 || r.Stdout != want {
		t.Fatalf("restore: got %+v, want %q", r, want)
	}
	harness.VerifyValues(t, pairs, other...)

	resp, err := other[1].Do("GET", "/db/session", nil)
	must(t, err)
	left, _ := strconv.Atoi(resp.Header.Get("DHT-TTL"))
	if resp.Body != "anna" || resp.Header.Get("Content-Type") != "text/x-name" || left < 3000 || left > 3610 {
		t.Errorf("a value with type and time to live: got %+v", resp)
	}

	firstValue, _, err := other[0].Get(first)
	must(t, err)
	lastValue, _, err := other[0].Get(last)
	must(t, err)
	before, _ := strconv.Atoi(lastValue)
	if firstValue != lastValue && firstValue != strconv.Itoa(before+1) {
		t.Errorf("two keys that are written in turn have %s and %s: that never was", firstValue, lastValue)
	}
}

// TestBackupThroughHTTP10ProxyIsNotTruncated kills the primary while another node relays its keys.
func TestBackupThroughHTTP10ProxyIsNotTruncated(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "1")
	harness.AwaitSettled(t, nodes)
	const keys = 2500
	harness.LoadLongKeys(t, nodes[0], keys)
	primary := harness.PrimaryOf(t, "k", nodes)
	proxy := harness.NewProxy(nodes[(primary+1)%len(nodes)].Address)
	t.Cleanup(proxy.Close)
	var killed atomic.Bool
	kill := sync.OnceFunc(func() { nodes[primary].Kill(); killed.Store(true) })
	proxy.IgnoreReset, proxy.OnLongResponse = true, func(_, _ string) { kill() }
	file := filepath.Join(harness.Dir(t, "backup"), "file")
	front, closeFront := harness.HidePeers(proxy.Address())
	defer closeFront()
	r := harness.Exec(t, "", "backup", file, "--addr", front)
	if !killed.Load() {
		t.Error("the partition did not pass through the proxy")
	}
	if want := fmt.Sprintf("%d keys in ", keys); r.Exit != 0 || !strings.HasPrefix(r.Stdout, want) {
		t.Errorf("backup: got %+v, want %s", r, want)
	}
	r = harness.Exec(t, "", "restore", "--check", file)
	if want := fmt.Sprintf(": %d keys\n", keys); r.Exit != 0 || !strings.HasSuffix(r.Stdout, want) {
		t.Errorf("check: got %+v, want %s", r, want)
	}
}
