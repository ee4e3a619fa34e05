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

func TestReplacingOrRemovingDeadNodesLosesNoWrites(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 4, replicas: 3, tls: true})

	destroy(p.nodes[0])
	p.startNodes()
	p.awaitSettled()

	forgotten := p.nodes[3]
	forgotten.powerOff()
	p.run("forget", forgotten.name)
	p.awaitPoint() // meanwhile the application deletes keys that the forgotten node still stores

	forgotten.start()
	p.awaitOutput("removed", "ready", "--addr", forgotten.address)
	p.paste(forgotten, readmitBlock)
	p.awaitSettled()

	p.audit()
}

// The node with the only replica of some partitions loses its disk, and restarts empty before the operator intervenes.
func TestBackupRestoresPartitionsThatLostAllReplicas(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	p.shop.pause()
	beforeLoss := p.awaitPoint()

	lost := p.nodes[0]
	destroy(lost)
	lost.start()
	// The restarted node receives the next command, so wait until it has found its cluster.
	p.awaitOutput("--lose-data", "status", "--addr", lost.address)

	p.run("forget", lost.name, "--lose-data", "--yes")
	p.awaitPoint() // the backup service now saves the lost partitions as empty
	p.run("restore", p.repository, "--at", beforeLoss)
	p.awaitSettled()

	p.audit()
}

// A node's data is lost during an unfinished full backup. The backup already covers more partitions than the surviving
// nodes hold, so --lose-data empties some partitions that it has saved.
func TestPartitionsLostDuringFullBackupCanBeRestored(t *testing.T) {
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
	// The restarted node receives the next command, so wait until it has found its cluster.
	p.awaitOutput("--lose-data", "status", "--addr", lost.address)

	p.run("forget", lost.name, "--lose-data", "--yes")
	p.awaitPoint()
	p.awaitOutput("data was given up", "restore", p.repository, "--list")
	p.run("restore", p.repository, "--at", beforeLoss)
	p.awaitSettled()

	p.audit()
}

// A node rejoins with its keys after dht forget --lose-data. The backup service has saved its partitions without those
// keys in the meantime, and must pick them up again.
func TestRejoiningNodeBringsBackKeysDeclaredLost(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1, tls: true})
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
	p.paste(lost, readmitBlock)
	p.awaitSettled()

	p.audit()
}

// A majority of the nodes lose their disks and restart empty. The backup service keeps retrying during the recovery.
func TestRunbookRecoversAllDataAfterQuorumLoss(t *testing.T) {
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
	// Wait until each node has detected the quorum loss itself. dht status is not enough, because it may relay another
	// node's advice.
	for _, n := range p.nodes {
		p.awaitOutput("dht raft recover", "ready", "--addr", n.address)
	}

	for _, n := range survivors {
		p.awaitOutput("dht raft recover", "status", "--addr", n.address)
		p.run("raft", "recover", "--yes", "--addr", n.address)
	}
	for _, n := range slices.Concat(survivors[1:], lost) {
		p.run("join", "--addr", n.address, survivors[0].address)
	}
	p.run("raft", "recover", "--lose-data", "--addr", survivors[0].address)
	p.awaitSettled()
	p.restoreIntoNewCluster()

	p.audit()
}

// The operator runs dht raft recover on one node although the others are only temporarily down. That node is first in
// the backup service's address list, but the service must not back up its new cluster.
func TestMistakenRaftRecoveryIsUndoneByRejoining(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2})
	p.shop.pause()
	recovered := p.nodes[0]
	for _, n := range p.nodes[1:] {
		n.powerOff()
	}
	p.awaitOutput("dht raft recover", "status", "--addr", recovered.address)
	p.run("raft", "recover", "--yes", "--addr", recovered.address)

	// Stop the recovered node while the others start, so that they do not learn of the recovery, as in a network
	// partition.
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

// A node that holds the only replica of its partitions loses its Raft directory, and goes into a restart loop.
func TestRunbookRecoversKeysOfNodeThatLostRaftDirectory(t *testing.T) {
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

// The node that stopped last, and so has the only in-sync replica of some partitions, is rolled back to an old disk
// image. Keys deleted since the image must stay deleted, even though the deletes have been trimmed from the logs.
func TestOldDiskImageDoesNotResurrectDeletedKeys(t *testing.T) {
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
	p.shop.resume() // the application retries, so it writes as soon as the cluster serves again
	for _, n := range p.nodes[1:] {
		n.start()
		p.awaitOutput(restored.name, "status", "--addr", n.address)
	}
	restored.start()
	p.awaitSettled()

	p.audit()
	p.awaitOutput("started from an old disk image", "status")
}

// trimLogs writes enough to push all earlier records out of every partition's log. A log keeps its last 256 records,
// and all records from the last two retention periods.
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
