//go:build e2e

package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestBitRotInSSTablesLosesNoData flips bits in the SSTables of a stopped node. Either it restarts and repairs
// the damage from other replicas, or it gives instructions, which the test follows. It never serves wrong data.
func TestBitRotInSSTablesLosesNoData(t *testing.T) {
	t.Parallel()
	rng := harness.Rand(soak.Seed(t), 0)
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	pairs := harness.NumberedPairs("key", 300)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	rotten := nodes[0]
	rotten.Kill()
	rotten.Restart() // flushes the WAL into SSTables
	for range 3 {
		harness.AwaitSettled(t, nodes)
		must(t, rotten.Stop())
		tables := flipBits(t, rng, filepath.Join(rotten.DataDir, "store/*.sst"))
		rotten.Launch(rotten.Port)
		if !awaitRepair(t, rotten, tables) {
			rotten.Kill()
			must(t, os.RemoveAll(rotten.DataDir))
			rotten.Restart()
			must(t, rotten.Join(nodes[1].Contact()))
		}
		harness.Verify(t, pairs, nodes...)
	}
	harness.CheckCluster(t, pairs, nodes...)
}

// awaitRepair waits until the damaged tables are gone, or the node says that it cannot repair them.
func awaitRepair(t *testing.T, n *harness.Node, tables []string) (isRepaired bool) {
	t.Helper()
	must(t, harness.PollEvery(100*time.Millisecond, 2*time.Minute, func() error {
		if !n.Running() {
			n.AwaitLog("start the node with the same --name")
			return nil
		}
		if irreparable, _ := n.Metric("dht_damage_irreparable"); irreparable == 1 {
			return nil
		}

		for _, table := range tables {
			if _, err := os.Stat(table); err == nil {
				return fmt.Errorf("%s still has %s", n.Name, table)
			}
		}
		err := n.WaitReady(time.Second)
		isRepaired = err == nil
		return err
	}))
	return isRepaired
}

// flipBits flips three bits in each file that matches, and returns their names.
func flipBits(t *testing.T, rng *rand.Rand, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(pattern)
	must(t, err)
	if len(names) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	for _, name := range names {
		content, err := os.ReadFile(name)
		must(t, err)
		for range min(3, len(content)) {
			content[rng.IntN(len(content))] ^= 1 << rng.IntN(8)
		}
		must(t, os.WriteFile(name, content, 0o600))
	}
	return names
}
