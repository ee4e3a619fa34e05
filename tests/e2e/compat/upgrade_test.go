//go:build e2e

package compat_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// edit replaces text in the program's source. The text must be present.
type edit struct{ file, old, new string }

// nextRelease turns this release into a hypothetical next one, following "To add a field to a record" in
// ARCHITECTURE.md: records gain the field Author, the primary that wrote them, and reads return it. It leaves out
// transfers and joins, which the test does not need.
var nextRelease = []edit{
	{"partition/level.go", "const NewestLevel Level = ", "const NewestLevel Level = 1 + "},
	{"partition/record.go", "type Record struct {", "type Record struct {\nAuthor NodeID"},
	{"partition/entry.go", "type LogRecord struct {", "type LogRecord struct {\nAuthor NodeID"},
	{"partition/replica/evaluate.go", "case op.Kind == partition.OpPut:",
		"case op.Kind == partition.OpPut:\nif p.node.m.Level >= partition.NewestLevel { e.Author = p.node.cfg.Self }"},
	{"partition/replica/codec.go", "wire.Flags(r.Import, r.Existed, hasOp, hasSum)", "wire.Flags(r.Import, r.Existed, hasOp, hasSum, r.Author != 0)"},
	{"partition/replica/codec.go", "if hasOp {", "if b&128 != 0 { wire.Number(c, &r.Author) }\nif hasOp {"},
	{"partition/entry.go", "Expires: e.Expires,", "Expires: e.Expires, Author: e.Author,"},
	{"partition/storage/format.go", "n := dataHeaderLen", "n := dataHeaderLen\nif rec.Author != 0 { n += 8 }"},
	{"partition/storage/format.go", "rec.LeftOut != 0, isSummed(rec))", "rec.LeftOut != 0, isSummed(rec), rec.Author != 0)"},
	{"partition/storage/format.go", "length := dataHeaderLen + checksumLen", "length := dataHeaderLen + checksumLen\nif buf[12]&16 != 0 { length += 8 }"},
	{"partition/storage/format.go", "segmented, summed)", "segmented, summed, rec.Author != 0)"},
	{"partition/storage/format.go", "rest := buf[dataHeaderLen:]",
		"rest := buf[dataHeaderLen:]\nif rec.Author != 0 { binary.BigEndian.PutUint64(rest, uint64(rec.Author)); rest = rest[8:] }"},
	{"partition/storage/format.go", "if flags&expiresFlag != 0 && len(rest) >= 8 {",
		"if flags&16 != 0 && len(rest) >= 8 { rec.Author, rest = partition.NodeID(binary.BigEndian.Uint64(rest)), rest[8:] }\n" +
			"if flags&expiresFlag != 0 && len(rest) >= 8 {"},
	{"httpapi/keys.go", "setTTL(w, result.TTL)", "setTTL(w, result.TTL)\nsetHeader(w, \"DHT-Author\", result.Record.Author.String())"},
}

// buildNextRelease builds a binary with these edits. The source stays as it is.
func buildNextRelease(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs(moduleRoot)
	must(t, err)
	dir := t.TempDir()
	replace := make(map[string]string)
	for i, e := range nextRelease {
		file := filepath.Join(root, e.file)
		if replace[file] == "" {
			replace[file] = file
		}
		text, err := os.ReadFile(replace[file])
		must(t, err)
		if !strings.Contains(string(text), e.old) {
			t.Fatalf("%s has no %q any more: say in nextRelease how to add a field to a record now", e.file, e.old)
		}
		replace[file] = filepath.Join(dir, fmt.Sprint(i, ".go"))
		must(t, os.WriteFile(replace[file], []byte(strings.ReplaceAll(string(text), e.old, e.new)), 0o644))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err)
	list := filepath.Join(dir, "overlay.json")
	must(t, os.WriteFile(list, overlay, 0o644))
	return harness.BuildOverlay(t, list)
}

// countAuthors writes keys and returns how many of them have the new field at their primary.
func countAuthors(t *testing.T, prefix string, nodes []*harness.Node) (having, all int) {
	t.Helper()
	pairs := harness.NumberedPairs(prefix, 30)
	harness.Load(t, pairs, nodes...)
	for key := range pairs {
		resp, err := nodes[harness.PrimaryOf(t, key, nodes)].Do("GET", harness.KeyPath(key), nil)
		must(t, err)
		if author := resp.Header.Get("DHT-Author"); author != "" && author != "0000000000000000" {
			having++
		}
	}
	return having, len(pairs)
}

// No node may write what the old release cannot read until the last node is upgraded, so that a rollback stays
// possible. No request may fail meanwhile.
func TestRollingUpgradeToNextRelease(t *testing.T) {
	t.Parallel()
	next := buildNextRelease(t)
	nodes := harness.DurableCluster(t, 3)
	w := clients.StartMixedWorkload(t, nodes)
	checkTransfers := startTransfers(t, w, nodes)
	roll(w, nodes, []upgradeStep{{0, next}, {1, next}, {1, ""}, {1, next}, {2, next}}, func(i int) {
		if having, _ := countAuthors(t, fmt.Sprint("before step ", i, ": "), nodes); having > 0 {
			t.Fatalf("before step %d: %d keys have the new field, though an old node is there", i, having)
		}
	})
	if having, all := countAuthors(t, "at last: ", nodes); having != all {
		t.Errorf("all nodes have the new release: %d of %d keys have the new field", having, all)
	}

	const refusal = "the cluster uses features of a newer release: start this node with the release of the others"
	joiner := harness.Start(t, "peer4")
	if err := joiner.Join(nodes[0].Contact()); err == nil || !strings.Contains(err.Error(), refusal) {
		t.Errorf("a node of the old release joins: got %v, want %q", err, refusal)
	}
	w.Verify()
	checkTransfers()
	old := nodes[2]
	must(t, old.Stop())
	old.SetProgram("")
	old.Launch(old.Port)
	must(t, old.WaitExit(time.Minute))
	old.AwaitLog(refusal)
	old.SetProgram(next)
	old.Restart()
	harness.CheckPeers(t, nodes...)
}

// upgradeStep restarts one node with another binary.
type upgradeStep struct {
	node    int
	program string // "": the one under test
}

// roll executes the steps in order, and calls before ahead of each.
func roll(w *clients.MixedWorkload, nodes []*harness.Node, steps []upgradeStep, before func(i int)) {
	for i, s := range steps {
		before(i)
		nodes[s.node].SetProgram(s.program)
		w.Restart(nodes[s.node])
	}
}

// featureLevel returns the feature level that a node's cluster uses.
func featureLevel(t *testing.T, n *harness.Node) int {
	t.Helper()
	var status struct{ Level int }
	must(t, n.JSON("/dht/status", &status))
	return status.Level
}

// A cluster of each earlier release is upgraded under load. Midway one node is rolled back. With the last release two
// are, which rolls the cluster back completely.
func TestRollingUpgradeFromEachRelease(t *testing.T) {
	newest := featureLevel(t, harness.Start(t, "alone"))
	all := harness.Releases(t)
	for _, commit := range all {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			old := harness.BuildCommit(t, commit)
			last := commit == all[len(all)-1]
			spec := harness.Spec{Durable: true, Program: old}
			if !last { // the default partition count costs much more CPU, and one release with it is enough
				spec.Args = []string{"--partitions", "64"}
			}
			var nodes []*harness.Node
			for i := range 3 {
				spec.Name = fmt.Sprint("peer", i+1)
				nodes = append(nodes, harness.StartSpec(t, spec))
			}
			first := featureLevel(t, nodes[0])
			w := clients.StartMixedWorkload(t, harness.JoinAll(t, nodes))
			isOld := []bool{true, true, true}
			steps := []upgradeStep{{0, ""}, {1, ""}, {1, old}, {1, ""}, {2, ""}}
			if last {
				steps = slices.Insert(steps, 3, upgradeStep{0, old}, upgradeStep{0, ""})
			}
			roll(w, nodes, steps, func(i int) {
				if now := featureLevel(t, nodes[i%3]); now != first {
					t.Fatalf("before step %d the cluster uses level %d, and a node has only %d", i, now, first)
				}
				const txnLevel = 5
				if first < txnLevel {
					checkNoTransactions(t, nodes, isOld)
				}
				isOld[steps[i].node] = steps[i].program == old
			})
			harness.Await(t, time.Minute, "the cluster uses what is new", func() error {
				if now := featureLevel(t, nodes[0]); now != newest {
					return fmt.Errorf("level %d, want %d", now, newest)
				}
				return nil
			})
			checkFirstTransaction(t, nodes)
			w.Verify()
		})
	}
}
