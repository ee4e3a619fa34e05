//go:build e2e

package runbook_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

// One node has three wrong values, and an extra key that no client wrote. The test uses each of the runbook's repairs:
// restoring single keys, exporting and importing a key, and rebuilding the node.
func TestRunbookRepairsKeysThatDifferBetweenReplicas(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	odd := p.nodes[1]
	servedByOdd := p.catalogKeyOf(odd)
	typed := p.catalogKeyOf(p.nodes[0])
	p.run("put", typed, "item", "--ttl", "1h", "--type", "text/x-item")
	point := p.awaitPoint()
	p.roll(p.nodes, func(n *node) {
		if n == odd {
			plantValues(t, n.dataDir, catalogKey(1), "shop/surplus \xff", typed, servedByOdd)
		}
	})

	p.awaitSettled()
	p.awaitDifferingKeys(4)
	p.takeFullBackup() // this backup contains the wrong value of servedByOdd
	p.awaitOutput(odd.name+" differs from", "status")
	p.run("status") // exits with 0 even though replicas differ
	logs := p.nodes[0].log() + p.nodes[1].log() + p.nodes[2].log()

	for _, key := range []string{catalogKey(1), "shop/surplus%20%FF"} {
		if !strings.Contains(logs, key) {
			t.Errorf("no log names %s", key)
		}
		p.run("put", "--encoded", key, "placeholder")
		p.run("restore", p.repository, "--at", point, "--encoded", "--key", key, "--exact", "--yes")
	}

	saved := filepath.Join(harness.Dir(t, "operator"), "saved.ndjson")
	line, _, _ := strings.Cut(p.run("export", "--encoded", "--prefix", typed), "\n")
	must(t, os.WriteFile(saved, []byte(line), 0o600))
	p.run("import", saved)
	if got := p.run("export", typed); !strings.Contains(got, `"ttl"`) || !strings.Contains(got, "text/x-item") {
		t.Errorf("after the import: got %s, want a TTL and the media type", got)
	}
	p.awaitDifferingKeys(1)

	destroy(odd)
	odd.start()
	p.awaitSettled()
	p.awaitDifferingKeys(0)

	p.takeFullBackup()
	p.audit()
}

// catalogKeyOf returns the highest-numbered catalog key whose primary is n.
func (p *production) catalogKeyOf(n *node) string {
	ring := p.ringAt(n)
	for i := catalogItems - 1; ; i-- {
		if ring.Names()[ring.Table[partition.Of([]byte(catalogKey(i)), partitions)].Primary] == n.name {
			return catalogKey(i)
		}
	}
}

// awaitDifferingKeys waits until every node has compared the replicas of all its partitions, and the number of
// differing keys in dht status equals want.
func (p *production) awaitDifferingKeys(want int) {
	p.t.Helper()
	must(p.t, harness.PollEvery(300*time.Millisecond, waitTimeout, func() error {
		type node struct {
			ComparedAt *time.Time `json:"compared_at"`
		}
		var status struct {
			Differences []struct{ Keys int }
			Nodes       []node
		}
		if err := json.Unmarshal([]byte(p.try("status", "-o", "json").Stdout), &status); err != nil {
			return err
		}

		keys := 0
		for _, d := range status.Differences {
			keys += d.Keys
		}
		if keys != want || slices.Contains(status.Nodes, node{}) {
			return fmt.Errorf("got %+v, want %d keys", status, want)
		}
		return nil
	}))
}

// plantValues writes a wrong value for each key directly into a stopped node's store. Unlike disk corruption, this
// leaves the checksums valid.
func plantValues(t *testing.T, dataDir string, keys ...string) {
	store, err := storage.Open(storage.Options{Dir: filepath.Join(dataDir, "store"), Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer func() { must(t, store.Close()) }()

	wrong := partition.Content{Bytes: []byte("wrong")}.Value()
	batch := store.NewBatch()
	const maxGeneration = 10
	for generation := range storage.Generation(maxGeneration) {
		replicas, err := store.Replicas(generation)
		must(t, err)
		for _, r := range replicas {
			for _, key := range keys {
				if partition.Of([]byte(key), partitions) == r.Partition {
					batch.Put(r.Slot, partition.KeyState{Key: []byte(key), Found: true, Timestamp: 1, Value: wrong})
				}
			}
		}
	}
	must(t, batch.Commit())
}
