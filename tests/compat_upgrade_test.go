package tests

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// edit replaces a piece of the program's source, which must be there.
type edit struct{ file, old, new string }

// nextRelease makes of this release the next one, as ARCHITECTURE.md says under "To add a field to a record":
// records have a field more, the node whose primary has made them, and readers are told of it. It leaves out
// transfers and joins, which the test does not need.
var nextRelease = []edit{
	{"partition/map.go", "const NewestLevel Level = ", "const NewestLevel Level = 1 + "},
	{"partition/op.go", "type Record struct {", "type Record struct {\nAuthor NodeID"},
	{"partition/op.go", "type LogRecord struct {", "type LogRecord struct {\nAuthor NodeID"},
	{"partition/replica/operations.go", "case op.Kind == partition.OpPut:",
		"case op.Kind == partition.OpPut:\nif p.node.m.Level >= partition.NewestLevel { e.Author = p.node.cfg.Self }"},
	{"partition/replica/messages.go", "wire.Flags(r.Import, r.Existed, hasOp, hasSum)", "wire.Flags(r.Import, r.Existed, hasOp, hasSum, r.Author != 0)"},
	{"partition/replica/messages.go", "if hasOp {", "if b&128 != 0 { wire.Number(c, &r.Author) }\nif hasOp {"},
	{"partition/op.go", "Expires: e.Expires,", "Expires: e.Expires, Author: e.Author,"},
	{"partition/storage/format.go", "n := dataHeaderLen", "n := dataHeaderLen\nif rec.Author != 0 { n += 8 }"},
	{"partition/storage/format.go", "rec.LeftOut != 0, isSummed(rec))", "rec.LeftOut != 0, isSummed(rec), rec.Author != 0)"},
	{"partition/storage/format.go", "length := dataHeaderLen + sumLen", "length := dataHeaderLen + sumLen\nif buf[12]&16 != 0 { length += 8 }"},
	{"partition/storage/format.go", "pieced, summed)", "pieced, summed, rec.Author != 0)"},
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
	pairs := harness.Numbered(prefix, 30)
	harness.Load(t, pairs, nodes...)
	for key := range pairs {
		resp, err := nodes[primaryOf(t, key, nodes)].Do("GET", harness.KeyPath(key), nil)
		must(t, err)
		if author := resp.Header.Get("DHT-Author"); author != "" && author != "0000000000000000" {
			having++
		}
	}
	return having, len(pairs)
}

// A cluster gets the next release, one node after the other, while clients work. No node writes what the old
// release cannot read before the last node has the new one; so there is a way back until then.
func TestLongRollingUpgradeToNextRelease(t *testing.T) {
	t.Parallel()
	next := buildNextRelease(t)
	nodes := harness.DurableCluster(t, 3)
	w := startMixedWorkload(t, nodes)
	w.roll([]upgradeStep{{0, next}, {1, next}, {1, ""}, {1, next}, {2, next}}, func(i int) {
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
	w.verify()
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

// upgradeStep is one step of an upgrade: a node is restarted with another program.
type upgradeStep struct {
	node    int
	program string // "": the one under test
}

// roll carries out the steps one after the other. It calls before ahead of each step.
func (w *mixedWorkload) roll(steps []upgradeStep, before func(i int)) {
	w.t.Helper()
	for i, s := range steps {
		before(i)
		w.nodes[s.node].SetProgram(s.program)
		w.restart(w.nodes[s.node])
	}
}

// releases returns the commits of releases that a cluster can be upgraded from. There is one for each feature
// level, the newest.
func releases(t *testing.T) (commits []string) {
	t.Helper()
	text, err := os.ReadFile("testdata/releases.txt")
	must(t, err)
	for line := range strings.Lines(string(text)) {
		commits = append(commits, strings.Fields(line)[0])
	}
	return commits
}

// featureLevel returns the feature level that a node's cluster uses.
func featureLevel(t *testing.T, n *harness.Node) int {
	t.Helper()
	var status struct{ Level int }
	must(t, n.JSON("/dht/status", &status))
	return status.Level
}

// A cluster of an earlier release is upgraded to this one. Before all nodes have the new program, one returns to
// the old one. In a cluster of the last release two return, so that it is rolled back completely.
func TestLongRollingUpgradeFromEachRelease(t *testing.T) {
	newest := featureLevel(t, harness.Start(t, "alone"))
	all := releases(t)
	for _, commit := range all {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			old := harness.BuildCommit(t, commit)
			last := commit == all[len(all)-1]
			spec := harness.Spec{Durable: true, Program: old}
			if !last { // the default number takes much more CPU, and one release with it is enough
				spec.Args = []string{"--partitions", "64"}
			}
			var nodes []*harness.Node
			for i := range 3 {
				spec.Name = fmt.Sprint("peer", i+1)
				nodes = append(nodes, harness.StartSpec(t, spec))
			}
			first := featureLevel(t, nodes[0])
			w := startMixedWorkload(t, harness.JoinAll(t, nodes))
			steps := []upgradeStep{{0, ""}, {1, ""}, {1, old}, {1, ""}, {2, ""}}
			if last {
				steps = slices.Insert(steps, 3, upgradeStep{0, old}, upgradeStep{0, ""})
			}
			w.roll(steps, func(i int) {
				if now := featureLevel(t, nodes[i%3]); now != first {
					t.Fatalf("before step %d the cluster uses level %d, and a node has only %d", i, now, first)
				}
			})
			harness.Await(t, time.Minute, "the cluster uses what is new", func() error {
				if now := featureLevel(t, nodes[0]); now != newest {
					return fmt.Errorf("level %d, want %d", now, newest)
				}
				return nil
			})
			w.verify()
		})
	}
}

// A cluster gets zones while it runs, one node after the other. The copies move once, when the last node has
// told its zone.
func TestLongZonesAreAddedByRollingRestart(t *testing.T) {
	t.Parallel()
	settings := []string{"--replicas", "2", "--partitions", "64"}
	nodes := harness.DurableCluster(t, 4, settings...)
	w := startMixedWorkload(t, nodes)
	targets := func(r *harness.Ring) (all [][]string) {
		for _, row := range r.Table {
			all = append(all, row.Target)
		}
		return all
	}
	before := targets(harness.AwaitSettled(t, nodes))
	for i, n := range nodes {
		if now := targets(harness.AwaitSettled(t, nodes)); !reflect.DeepEqual(now, before) {
			t.Fatalf("%d of 4 nodes have a zone, and copies have moved already", i)
		}
		w.restart(n, append(settings, "--zone", fmt.Sprint("zone", i/2))...)
	}
	planned, err := nodes[3].Ring()
	must(t, err)
	settled := harness.AwaitSettled(t, nodes)
	if !reflect.DeepEqual(targets(settled), targets(planned)) {
		t.Error("copies have moved twice")
	}
	zones := make(map[string]int)
	for _, p := range settled.Peers {
		zones[p.ID] = slices.IndexFunc(nodes, func(n *harness.Node) bool { return n.Name == p.Name }) / 2
	}
	for i, row := range settled.Table {
		if zones[row.InSync[0]] == zones[row.InSync[1]] {
			t.Errorf("both copies of partition %d are in zone%d", i, zones[row.InSync[0]])
		}
	}
	if err := harness.Start(t, "peer5", settings...).Join(nodes[0].Contact()); err == nil || !strings.Contains(err.Error(), "--zone") {
		t.Errorf("a node without a zone joins: got %v, want the flag in it", err)
	}
	w.verify()
}
