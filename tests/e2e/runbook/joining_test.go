//go:build e2e

package runbook_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// The steps of "Grow from one node to three" in moving.md.
func TestSingleNodeServesWhileItGrowsToThree(t *testing.T) {
	t.Parallel()
	first := harness.StartDurable(t, "peer1", "--partitions", "8")
	pairs := harness.NumberedPairs("key", 30)
	harness.Load(t, pairs, first)
	ports := []int{harness.FreePort(t), harness.FreePort(t)}
	list := fmt.Sprintf("%s,localhost:%d,localhost:%d", first.Address(), ports[0], ports[1])

	nodes := []*harness.Node{first}
	for i, port := range ports {
		n := harness.NewNode(t, harness.Spec{Name: fmt.Sprint("peer", i+2), Durable: true, Args: []string{"--join", list}})
		n.Launch(port)
		n.AwaitReady()
		nodes = append(nodes, n)
	}
	harness.AwaitSettled(t, nodes)

	must(t, first.Stop())
	first.SetArgs("--join", list)
	first.Restart()
	harness.AwaitSettled(t, nodes)
	harness.Verify(t, pairs, nodes...)
	harness.ExpectExit(t, harness.RunCLI(t, first, harness.ExitOK, "status"), harness.ExitOK, "healthy")
}

func TestRefusedJoinerIsBackedUpAndJoinsAsAdvised(t *testing.T) {
	t.Parallel()
	member := harness.StartDurable(t, "peer1", "--partitions", "4")
	joiner := harness.StartDurable(t, "peer2", "--partitions", "4")
	own := harness.Pairs{"shared": "of the joiner", "own": "v"}
	harness.Load(t, own, joiner)
	must(t, member.Put("shared", "of the cluster"))

	must(t, joiner.Stop())
	joiner.Launch(joiner.Port, "--join", member.Address())
	joiner.AwaitLog("back up both sides")

	dir := t.TempDir()
	for _, target := range [][]string{{"all.dht"}, {"plain.dht", "--consistent=false"}, {"repository/"}} {
		path := dir + "/" + target[0]
		harness.RunCLI(t, joiner, harness.ExitOK, append([]string{"backup", path}, target[1:]...)...)
		restored := harness.Start(t, "restored", "--partitions", "4")
		harness.RunCLI(t, restored, harness.ExitOK, "restore", path)
		harness.Verify(t, own, restored)
		restored.Kill()
	}
	if err := joiner.Put("new", "v"); err == nil || joiner.CheckReady() == nil {
		t.Error("the refused joiner accepts writes, or is ready")
	}

	// A list of addresses means the cluster, even if the refused joiner comes first.
	file := filepath.Join(dir, "cluster.dht")
	r := harness.Exec(t, "", "backup", file, "--addr", joiner.Address()+","+member.Address())
	if r.Exit != harness.ExitOK || !strings.HasPrefix(r.Stdout, "1 key ") {
		t.Errorf("a backup through both addresses: got %+v, want the cluster's only key", r)
	}

	harness.RunCLI(t, joiner, harness.ExitOK, "join", "--lose-data", member.Address())
	harness.Verify(t, harness.Pairs{"shared": "of the cluster", "own": "v"}, member, joiner)
}
