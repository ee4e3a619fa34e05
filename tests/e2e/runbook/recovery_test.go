//go:build e2e

package runbook_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestReplaceAndForgetDeadNodes(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 4, replicas: 3})

	destroy(p.nodes[0])
	p.startNodes()
	p.awaitSettled()

	forgotten := p.nodes[3]
	forgotten.powerOff()
	p.run("forget", forgotten.name)
	p.awaitPoint() // meanwhile the shop deletes keys that the node has

	forgotten.start()
	p.awaitOutput("removed", "ready", "--addr", forgotten.address)
	p.run("leave", "--addr", forgotten.address)
	p.run("join", "--addr", forgotten.address, p.nodes[1].address)
	p.awaitSettled()

	p.audit()
}

// The unit starts the node on its new disk before the operator has done anything.
func TestAllReplicasDestroyed(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	p.shop.pause()
	beforeLoss := p.awaitPoint()

	lost := p.nodes[0]
	destroy(lost)
	lost.start()
	p.awaitOutput("--lose-data", "status", "--addr", lost.address) // it gets the next command, and must have found its cluster

	p.run("forget", lost.name, "--lose-data", "--yes")
	p.awaitPoint() // the service saves the emptied partitions
	p.run("restore", p.repository, "--at", beforeLoss)
	p.awaitSettled()

	p.audit()
}

// The pieces have more partitions than the survivors, so some of theirs are given up.
func TestAllReplicasDestroyedDuringFullBackup(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	p.shop.pause()
	beforeLoss := p.awaitPoint()
	p.backup.stop()
	p.leavePieces(partitions * 3 / 4)

	lost := p.nodes[0]
	destroy(lost)
	lost.start()
	p.backup.start()
	p.awaitOutput("--lose-data", "status", "--addr", lost.address) // it gets the next command, and must have found its cluster

	p.run("forget", lost.name, "--lose-data", "--yes")
	p.awaitPoint()
	p.awaitOutput("data was given up", "restore", p.repository, "--list")
	p.run("restore", p.repository, "--at", beforeLoss)
	p.awaitSettled()

	p.audit()
}

// The backup service has saved the emptied partitions by the time that their keys come back.
func TestNodeReturnsAfterItsDataWasGivenUp(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	p.shop.pause()

	lost := p.nodes[2]
	lost.powerOff()
	p.awaitOutput("--lose-data", "status")
	p.run("forget", lost.name, "--lose-data", "--yes")
	for i := range catalogItems / 4 {
		must(t, p.shop.put(catalogKey(i), "the later write"))
	}
	p.awaitPoint()

	lost.start()
	p.awaitOutput("removed", "ready", "--addr", lost.address)
	p.run("leave", "--addr", lost.address)
	p.run("join", "--addr", lost.address, p.nodes[0].address)
	p.awaitSettled()

	p.audit()
}

// The units start the lost nodes empty, and the backup service keeps trying.
func TestQuorumLoss(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			recoverFromQuorumLoss(startProduction(t, shape{nodes: nodes, replicas: 2}))
		})
	}
}

func recoverFromQuorumLoss(p *production) {
	p.shop.pause()
	p.awaitPoint()

	lost := p.nodes[:len(p.nodes)/2+1]
	survivors := p.nodes[len(lost):]
	destroy(lost...)
	p.startNodes()
	for _, n := range p.nodes { // each survivor notices by itself, while its status may pass on the advice of another
		p.awaitOutput("dht raft recover", "ready", "--addr", n.address)
	}

	for _, n := range survivors {
		p.awaitOutput("dht raft recover", "status", "--addr", n.address)
		p.run("raft", "recover", "--yes", "--addr", n.address)
	}
	for _, n := range slices.Concat(survivors[1:], lost) {
		p.run("join", "--addr", n.address, survivors[0].address)
	}
	p.awaitSettled()
	p.restoreIntoNewCluster()

	p.audit()
}

// The other nodes were only down. The recovered one is the first address of the backup service, which must not save it.
func TestRecoveryByMistake(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2})
	p.shop.pause()
	recovered := p.nodes[0]
	for _, n := range p.nodes[1:] {
		n.powerOff()
	}
	p.awaitOutput("dht raft recover", "status", "--addr", recovered.address)
	p.run("raft", "recover", "--yes", "--addr", recovered.address)

	// The others must not hear of the recovery, as if the node were cut off.
	recovered.stop()
	for _, n := range p.nodes[1:] {
		n.start()
	}
	for _, n := range p.nodes[1:] {
		p.run("ready", "--wait", "--addr", n.address)
	}
	recovered.start()

	p.run("ready", "--wait", "--addr", recovered.address)
	p.run("join", "--addr", recovered.address, p.nodes[1].address)
	p.awaitSettled()

	p.audit()
}

// No other node has the data, and the unit keeps restarting the node.
func TestDamagedRaftDirectory(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	p.shop.pause()
	damaged := p.nodes[0]
	damaged.powerOff()
	raftDirs, err := filepath.Glob(filepath.Join(damaged.dataDir, "raft-*"))
	must(t, err)
	for _, dir := range raftDirs {
		must(t, os.RemoveAll(dir))
	}
	damaged.start()
	damaged.awaitLog("dht raft recover --help")

	damaged.stop()
	p.awaitOutput("--lose-data", "status")
	p.run("forget", damaged.name, "--lose-data", "--yes")
	p.run("raft", "recover", "--data-dir", damaged.dataDir, "--yes")
	damaged.start()
	p.run("ready", "--wait", "--addr", damaged.address)
	p.run("join", "--addr", damaged.address, p.nodes[1].address)
	p.awaitSettled()

	p.audit()
}

// The node that stopped last is the only one in sync for some partitions. Their logs no longer have the deletes.
func TestRestoreDiskImage(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2})
	restored := p.nodes[0]
	image := harness.Dir(t, "image")
	p.roll(p.nodes[:1], func(n *node) { copyDisk(t, n.dataDir, image) })
	p.awaitSettled()

	p.shop.pause()
	for i := range catalogItems / 2 {
		must(t, p.shop.delete(catalogKey(i)))
	}
	p.trimLogs()
	for _, n := range slices.Backward(p.nodes) {
		n.stop()
	}

	copyDisk(t, image, restored.dataDir)
	p.shop.resume() // its write waits for the first moment at which the cluster serves
	for _, n := range p.nodes[1:] {
		n.start()
		p.awaitOutput(restored.name, "status", "--addr", n.address)
	}
	restored.start()
	p.awaitSettled()

	p.audit()
	p.awaitOutput("started from an old disk image", "status")
}

// trimLogs writes until no partition's log has what was written before. A log keeps 256 records, and those of the last
// two periods of retention.
func (p *production) trimLogs() {
	const keys, retention = partitions * 200, 2 * time.Second
	var lines strings.Builder
	for i := range keys {
		key := fmt.Sprint("shop/stock/", i)
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":\"1\"}\n", key)
		p.shop.acknowledged[key] = "1"
	}
	file := filepath.Join(harness.Dir(p.t, "import"), "stock.jsonl")
	must(p.t, os.WriteFile(file, []byte(lines.String()), 0o600))

	p.run("import", file)
	for range 2 {
		time.Sleep(retention)
		p.run("import", file)
	}
}
