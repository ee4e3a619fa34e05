//go:build e2e

package runbook_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// The only replica of a partition is corrupt. The corruption is discovered when the operator tries to decommission its
// node.
func TestRunbookRecoversDataWhenSoleReplicaIsCorrupt(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	damaged := p.nodes[0]
	p.corruptDisk(damaged)
	leave := p.begin("leave", damaged.name)
	p.awaitOutput("dht leave --cancel", "status")

	p.run("leave", "--cancel", damaged.name)
	harness.ExpectExit(t, <-leave, harness.ExitFailure)
	p.shop.pause()
	beforeLoss := p.awaitPoint()

	damaged.stop()
	p.awaitOutput("--lose-data", "status")
	p.run("forget", damaged.name, "--lose-data", "--yes")
	damaged.start()
	p.awaitOutput("removed", "ready", "--addr", damaged.address)
	p.run("leave", "--addr", damaged.address)
	p.joinDamaged(damaged, p.nodes[1])

	p.awaitPoint() // the latest restore point now lacks the lost key
	p.run("restore", p.repository, "--at", beforeLoss, "--exact", "--yes")
	p.shop.resume()
	p.decommissionFirstNode()

	p.audit()
}

func TestRunbookRecoversDataOfCorruptSingleNodeCluster(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 1, replicas: 3})
	damaged := p.nodes[0]
	p.corruptDisk(damaged)
	p.shop.pause()
	p.awaitPoint()

	fresh := p.addNode()
	fresh.start()
	p.run("ready", "--wait", "--addr", fresh.address)
	p.joinDamaged(damaged, fresh)

	p.backup.env["DHT_ADDR"] = fresh.address
	p.restoreIntoNewCluster()
	p.shop.resume()
	p.decommissionFirstNode()

	p.audit()
}

// corruptDisk writes some large values, waits until they are backed up, and flips a bit in one of them on n's disk. The
// application never reads these values.
func (p *production) corruptDisk(n *node) {
	p.t.Helper()
	p.shop.pause()
	keys := p.shop.addPhotos(8 * partitions)
	p.awaitPoint()
	p.roll([]*node{n}, func(*node) {}) // the restart flushes the WAL into an sstable

	// The restart can move a partition to another node. Its old values stay in the sstable, where corruption is harmless.
	p.awaitSettled()
	ring := p.ringAt(n)
	var photos []string
	for _, key := range keys {
		if ring.Names()[ring.Table[harness.PartitionOf(key, partitions)].Primary] == n.name {
			photos = append(photos, p.shop.acknowledged[key])
		}
	}
	p.roll([]*node{n}, func(*node) { flipBitInOneOf(p.t, n.dataDir, photos) })
	p.shop.resume()
}

// flipBitInOneOf searches the sstables for 16 bytes from the middle of each value, and flips a bit in the first match.
// The values must be random, so that compression leaves them unchanged.
func flipBitInOneOf(t *testing.T, dataDir string, values []string) {
	t.Helper()
	tables, err := filepath.Glob(filepath.Join(dataDir, "store", "*.sst"))
	must(t, err)

	for _, table := range tables {
		content, err := os.ReadFile(table)
		must(t, err)
		for _, value := range values {
			if at := bytes.Index(content, []byte(value[len(value)/2:][:16])); at >= 0 {
				content[at] ^= 1
				must(t, os.WriteFile(table, content, 0o600))
				return
			}
		}
	}
	t.Fatalf("none of %q has one of the values", tables)
}

// joinDamaged joins a node that has one corrupt value to member's cluster. It checks that exactly one key is lost, and
// that dht join reports the loss.
func (p *production) joinDamaged(damaged, member *node) {
	p.t.Helper()
	join := p.try("join", "--addr", damaged.address, member.address)
	harness.ExpectExit(p.t, join, harness.ExitOK)

	lost := len(p.shop.acknowledged) - strings.Count(p.run("export"), "\n")
	if lost != 1 || !strings.Contains(join.Stderr, "the join skipped") {
		p.t.Errorf("the join has lost %d keys, and says %q", lost, join.Stderr)
	}
}

func (p *production) decommissionFirstNode() {
	p.t.Helper()
	p.run("leave", p.nodes[0].name)
	p.nodes[0].stop()
	p.nodes = p.nodes[1:]
	p.awaitSettled()
}
