package tests_test

import (
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestSmoke uses each main feature once, to show that the binary wires its parts together. The parts have their own
// tests. The subtests share a cluster, and each has keys of its own.
func TestSmoke(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "8")
	for _, feature := range []struct {
		name  string
		check func(*testing.T, []*harness.Node)
	}{
		{"commands", smokeCommands},
		{"large value", smokeLargeValue},
		{"transaction", smokeTransaction},
		{"expiry", smokeExpiry},
		{"watch", smokeWatch},
		{"backup", smokeBackup},
	} {
		t.Run(feature.name, func(t *testing.T) { feature.check(t, nodes) })
	}
	must(t, harness.Concurrently(nodes, (*harness.Node).Stop))
}

func smokeCommands(t *testing.T, nodes []*harness.Node) {
	harness.RunCLI(t, nodes[0], harness.ExitOK, "put", "cli/k", "v")
	harness.RunCLI(t, nodes[1], harness.ExitConditionFailed, "put", "cli/k", "other", "--if-absent")
	harness.ExpectOutput(t, nodes[2], "v", "get", "cli/k")
	harness.ExpectOutput(t, nodes[0], "cli/k\n", "keys", "cli/")
	harness.RunCLI(t, nodes[1], harness.ExitOK, "del", "cli/k")
	harness.RunCLI(t, nodes[2], harness.ExitNotFound, "get", "cli/k")
	harness.RunCLI(t, nodes[0], harness.ExitUsage, "get", "--no-such-flag")
}

func smokeLargeValue(t *testing.T, nodes []*harness.Node) {
	pairs := harness.Pairs{"large": string(harness.RandomBytes(harness.Rand(soak.Seed(t), 0), 1<<20))}
	harness.Load(t, pairs, nodes...)
	harness.VerifyValues(t, pairs, nodes...)
}

func smokeTransaction(t *testing.T, nodes []*harness.Node) {
	const transfer = `{"op":"add","key":"bank/a","by":60}` + "\n" + `{"op":"add","key":"bank/b","by":-60,"min":0}`
	must(t, nodes[0].Put("bank/b", "100"))
	for _, n := range nodes { // all but the first are retries
		send(t, n, "POST", "/db?atomic", transfer, "Content-Type", "application/x-ndjson", "Idempotency-Key", "first")
	}
	overdraft := harness.Exec(t, transfer, "atomic", "--addr", nodes[1].Address())
	harness.ExpectExit(t, overdraft, harness.ExitConditionFailed)
	harness.VerifyValues(t, harness.Pairs{"bank/a": "60", "bank/b": "40"}, nodes...)
}

func smokeExpiry(t *testing.T, nodes []*harness.Node) {
	send(t, nodes[0], "PUT", "/db/ttl/long?ttl=1h", "v")
	send(t, nodes[0], "PUT", "/db/ttl/short?ttl=1s", "v")
	send(t, nodes[1], "GET", "/db/ttl/short", "", "If-None-Match", "*", "Prefer", "wait=30") // until it is gone
	harness.VerifyMissing(t, []string{"ttl/short"}, nodes...)
	harness.VerifyValues(t, harness.Pairs{"ttl/long": "v"}, nodes...)
}

func smokeWatch(t *testing.T, nodes []*harness.Node) {
	mirror := harness.NewMirror("watch/")
	clients.StartWatch(t, mirror, nodes...)
	for _, prefix := range []string{"watch/early", "watch/late"} { // the late keys arrive as changes
		harness.Load(t, harness.NumberedPairs(prefix, 20), nodes...)
		harness.Await(t, time.Minute, "the mirror equals the table", func() error { return mirror.Compare(nodes[1].Client) })
	}
}

func smokeBackup(t *testing.T, nodes []*harness.Node) {
	pairs := harness.NumberedPairs("backup/", 20)
	harness.Load(t, pairs, nodes...)
	file := filepath.Join(t.TempDir(), "backup.zst")
	harness.RunCLI(t, nodes[0], harness.ExitOK, "backup", file)
	empty := harness.Start(t, "restored", "--partitions", "4")
	harness.RunCLI(t, empty, harness.ExitOK, "restore", file)
	harness.VerifyValues(t, pairs, empty)
}
