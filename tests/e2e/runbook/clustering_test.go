//go:build e2e

package runbook_test

import (
	"fmt"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The decommissioned node keeps running, and is still first in the address lists of the application and the backup
// service. Both must continue to use the cluster.
func TestAddingAndDecommissioningNodesLosesNoWrites(t *testing.T) {
	t.Parallel()
	for _, retire := range []string{"true", "false"} {
		t.Run("retire="+retire, func(t *testing.T) { addAndDecommission(t, retire) })
	}
}

func addAndDecommission(t *testing.T, retire string) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2, env: map[string]string{"DHT_RETIRE_ON_LEAVE": retire}})

	p.addNode()
	p.startNodes()
	p.awaitSettled()
	p.run("config", "replicas", "3")

	p.run("leave", p.nodes[0].name)
	p.nodes = p.nodes[1:]
	p.backup.stop()
	p.backup.start()
	p.awaitSettled()
	p.awaitRecord()

	p.audit()
}

// The leave is throttled, so that it is cancelled when some replicas have moved and others are still in transfer.
func TestNodeRegainsReplicasWhenLeaveIsCancelled(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1})
	leaving := p.nodes[0]
	p.shop.pause()
	p.shop.addPhotos(24 * partitions)
	p.awaitPoint()
	p.roll(p.nodes[:1], func(n *node) { n.env["DHT_BACKGROUND_RATE"] = "100K" })
	p.awaitSettled() // the restart can move a replica too
	p.shop.resume()

	countReplicas := func() int { return p.ringAt(leaving).Replicas()[leaving.name] }
	before := countReplicas()
	leave := p.begin("leave", leaving.name)
	harness.Await(t, waitTimeout, "a replica has moved", func() error {
		if countReplicas() == before {
			return fmt.Errorf("%s still has all %d", leaving.name, before)
		}
		return nil
	})
	p.run("leave", "--cancel", leaving.name)
	harness.ExpectExit(t, <-leave, harness.ExitFailure)
	p.awaitSettled()

	leaving.powerOff() // the restart must not resume the leave
	delete(leaving.env, "DHT_BACKGROUND_RATE")
	leaving.start()
	p.awaitSettled()
	if got := countReplicas(); got < partitions/len(p.nodes) {
		t.Errorf("%s has %d replicas, and had %d", leaving.name, got, before)
	}

	p.audit()
}

// A node is down for longer than --replace-after, but "dht config replace-after" overrides that flag. The node's
// replicas must be rebuilt elsewhere only after the override is removed.
func TestNodeIsNotReplacedDuringMaintenance(t *testing.T) {
	const replaceAfter = 3 * time.Second
	t.Parallel()
	p := startProduction(t, shape{nodes: 4, replicas: 3, env: map[string]string{"DHT_REPLACE_AFTER": replaceAfter.String()}})
	away := p.nodes[0]
	checkReplaced := func() error { return p.ringAt(p.nodes[1]).Unsettled() }

	p.run("config", "replace-after", "2h")
	away.stop()
	time.Sleep(2 * replaceAfter)
	p.awaitRecord()
	if checkReplaced() == nil {
		t.Error("the node was replaced during its maintenance")
	}

	p.run("config", "replace-after", "unset")
	harness.Await(t, waitTimeout, "the node is replaced", checkReplaced)
	away.start()
	p.awaitSettled()

	p.audit()
}

func TestRestartingWholeClusterLosesNoWrites(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})

	for _, end := range []func(*node){(*node).stop, (*node).powerOff} {
		for _, n := range p.nodes {
			end(n)
		}
		p.startNodes()
		p.awaitSettled()
	}

	p.audit()
}

func TestClusterRecoversWhenAllAddressesChange(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2})
	p.shop.pause()

	for _, n := range p.nodes {
		n.stop()
		n.takeNewAddress()
	}
	p.startNodes()
	p.awaitSettled()

	p.shop.connect(p.deployment)
	p.backup.stop()
	p.backup.env["DHT_ADDR"] = p.nodes[0].address
	p.backup.start()

	p.audit()
}

// Keys merged from another cluster keep their versions, which are older than the last restore point. The next
// incremental backup must include them anyway.
func TestBackupIncludesKeysMergedFromAnotherCluster(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 2})
	other := *p.deployment
	other.nodes = []*node{p.addNode(), p.addNode()}
	other.startNodes()
	other.awaitSettled()

	p.shop.pause()
	for i := range partitions {
		for _, key := range []string{catalogKey(i), fmt.Sprint("shop/branch/", i)} {
			other.run("put", key, "merged")
			p.shop.acknowledged[key] = "merged"
		}
	}
	must(t, p.shop.put(catalogKey(0), "the later write"))
	p.shop.resume()
	p.awaitPoint()

	refused := p.try("join", "--addr", other.nodes[0].address, p.nodes[0].address)
	harness.ExpectExit(t, refused, harness.ExitFailure, "both sides have written the key shop/", "--lose-data")
	for _, n := range other.nodes {
		p.run("join", "--lose-data", "--addr", n.address, p.nodes[0].address)
	}
	p.awaitSettled()

	p.audit()
}

func TestChangingClusterLabelKeepsDataAndLocks(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	lock, err := p.shop.client.Lock(t.Context(), "shop/lock", waitTimeout/4)
	must(t, err)

	p.roll(p.nodes, func(n *node) { delete(n.env, "DHT_CLUSTER_LABEL") })
	p.roll(p.nodes, func(n *node) { n.env["DHT_CLUSTER_LABEL"] = "renamed" })

	must(t, lock.Context().Err())
	must(t, lock.Unlock(t.Context()))
	p.audit()
}

// A recovery drill runs on disk copies of two production nodes, under another cluster label. Its partition map still
// has the production address of the third node, but commands sent to the drill must not affect production.
func TestRecoveryDrillOnClonedDisksDoesNotAffectProduction(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	drill := &deployment{t: t, label: "drill", replicas: 3, secretFile: p.secretFile, tokens: p.tokens}
	copyNode := func(n *node) { copyDisk(t, n.dataDir, drill.addNode().dataDir) }

	p.roll(p.nodes[:1], copyNode)
	drill.startNodes()
	drill.awaitOutput("may be a copy", "ready")
	for _, args := range [][]string{{"leave", "peer3"}, {"bench", "--all-nodes"}} {
		harness.ExpectExit(t, drill.try(args...), harness.ExitFailure, "may be a copy")
	}

	// The drill has no quorum yet, so dht restore looks for other nodes. It must not restore the deleted key in
	// production.
	p.shop.pause()
	before := p.awaitPoint()
	must(t, p.shop.delete(catalogKey(0)))
	p.shop.resume()
	env := map[string]string{"DHT_ADDR": drill.nodes[0].address, "DHT_TOKEN": p.tokens.ByName["admin"]}
	restore := newUnit(t, "restore", env, "restore", p.repository, "--at", before)
	restore.start()
	p.awaitPoint()

	p.roll(p.nodes[1:2], copyNode)
	drill.startNodes()
	restore.awaitLog("0 failed")

	// While production's backup service is stopped, the drill's clone of that service can lock the repository. The
	// clone's backup must be rejected, including when it retries.
	p.backup.stop()
	for range 2 {
		harness.ExpectExit(t, drill.try("backup", p.repository), harness.ExitFailure, "may be a copy made for a drill")
	}
	p.backup.start()
	destroy(drill.nodes...)

	p.awaitSettled()
	p.audit()
}
