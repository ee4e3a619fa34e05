//go:build e2e

package cluster_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestBitRotInSSTablesLosesNoData flips bits in the SSTables of a stopped node. Either it restarts and repairs
// the damage from other replicas, or it exits with instructions, which the test follows. It never serves wrong data.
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
		rotten.Kill()
		flipBits(t, rng, filepath.Join(rotten.DataDir, "store/*.sst"))
		rotten.Launch(rotten.Port)
		if err := rotten.WaitReady(20 * time.Second); err != nil {
			must(t, rotten.WaitExit(20*time.Second))
			rotten.AwaitLog("start the node under its name")
			must(t, os.RemoveAll(rotten.DataDir))
			rotten.Restart()
			must(t, rotten.Join(nodes[1].Contact()))
		}
		harness.Verify(t, pairs, nodes...)
	}
	harness.CheckCluster(t, pairs, nodes...)
}

// flipBits flips three bits in each file that matches.
func flipBits(t *testing.T, rng *rand.Rand, pattern string) {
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
}
