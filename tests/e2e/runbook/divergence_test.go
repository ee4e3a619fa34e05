//go:build e2e

package runbook_test

import (
	"fmt"
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

func TestRestoreFromDiskSnapshotsKeepsWritesIfNewestNodeStartsFirst(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	newest := p.nodes[2]
	p.rollBackAllExcept(newest)

	newest.start()
	p.awaitOutput(p.nodes[0].name, "status", "--addr", newest.address)
	p.startNodes()
	p.awaitSettled()

	p.takeFullBackup()
	p.audit()
}

func TestRunbookRecoversWritesOfFencedNodes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shape
		fenced   int
		rebuilds bool // salvage and rebuild every node, as the runbook advises when no node is fenced
	}{
		"one of three": {shape: shape{nodes: 3, replicas: 3}, fenced: 1},
		"two of five":  {shape: shape{nodes: 5, replicas: 3}, fenced: 2},
		"one replica":  {shape: shape{nodes: 3, replicas: 1}, fenced: 1},
		"all nodes":    {shape: shape{nodes: 3, replicas: 3}, fenced: 1, rebuilds: true},
	} {
		t.Run(name, func(t *testing.T) {
			c.tls = true
			p := startProduction(t, c.shape)
			majority, fenced := p.nodes[:c.nodes-c.fenced], p.nodes[c.nodes-c.fenced:]
			p.diverge(majority, fenced)
			if c.nodes == c.replicas { // a later write must not be overwritten by the value salvaged from the fenced node
				must(t, p.shop.put(catalogKey(0), "written after the split"))
			}

			if c.rebuilds {
				fenced = p.nodes
			}
			for _, n := range fenced {
				n.stop()
				p.paste(n, moveAsideBlock, saveKeysBlock)
			}

			p.startNodes()
			if c.replicas == 1 {
				p.awaitOutput("--lose-data", "status", "--addr", fenced[0].address)
				p.run("forget", fenced[0].name, "--lose-data", "--yes")
			}
			p.awaitSettled()
			p.awaitOutput("healthy", "status")

			for _, n := range fenced {
				p.run("restore", p.home+"/"+n.name+".dht", "--dry-run")
				p.paste(n, restoreKeysBlock)
			}

			p.takeFullBackup()
			p.shop.connect(p.deployment)
			p.audit()
		})
	}
}

// diverge makes the partition maps diverge: it rolls the majority back to old disk images, and lets it elect a leader
// before the other nodes start. It then waits until the majority reports those nodes as fenced, and checks that they
// stay fenced after a restart.
func (p *production) diverge(majority, fenced []*node) {
	p.rollBackAllExcept(fenced...)
	for _, n := range p.nodes {
		n.mayDiverge = true
	}
	for _, n := range majority {
		n.start()
	}
	for _, n := range majority {
		p.awaitLeader(n)
	}
	p.startNodes()

	for _, n := range fenced {
		for _, other := range majority {
			p.awaitOutput(n.name+" is fenced", "status", "--addr", other.address)
		}
		n.powerOff()
		n.start()
		p.awaitOutput("this node is fenced", "ready", "--addr", n.address)
	}
}

// rollBackAllExcept stops the deployment, and rolls back every node that is not in newest to an old disk image. After
// the images are taken, the nodes take a Raft snapshot and accept more writes. Those writes go only to partitions with
// a replica in newest, so they can all be recovered.
func (p *production) rollBackAllExcept(newest ...*node) {
	p.shop.pause()
	p.backup.stop()
	images := make(map[*node]string)
	for _, n := range p.nodes {
		n.powerOff()
	}
	for _, n := range p.nodes {
		if !slices.Contains(newest, n) {
			images[n] = harness.Dir(p.t, "image")
			copyDisk(p.t, n.dataDir, images[n])
		}
	}
	p.startNodes()
	p.awaitSettled()

	p.fillRaftLog()
	ring := p.ringAt(newest[0])
	isNewest := func(id string) bool {
		return slices.ContainsFunc(newest, func(n *node) bool { return n.name == ring.Names()[id] })
	}
	for i := range 2 * catalogItems { // half of these keys are new
		row := ring.Table[partition.Of([]byte(catalogKey(i)), partitions)]
		if slices.ContainsFunc(row.InSync, isNewest) {
			must(p.t, p.shop.put(catalogKey(i), "written after the images"))
		}
	}

	for _, n := range p.nodes {
		n.powerOff()
	}
	for n, image := range images {
		copyDisk(p.t, image, n.dataDir)
	}
}

// fillRaftLog commits enough entries for every node to take a Raft snapshot.
func (p *production) fillRaftLog() {
	c := p.adminClient(p.nodes[0])
	defer c.Close()
	for i := range 260 {
		_, err := c.Do("POST", fmt.Sprintf("/dht/config?replace_after=%dm", 60+i), nil)
		must(p.t, err)
	}
}
