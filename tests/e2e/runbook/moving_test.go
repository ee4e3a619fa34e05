//go:build e2e

package runbook_test

import (
	"strings"
	"testing"
)

// Three new nodes replace the three that founded the cluster, and then one more node joins. The test is not parallel,
// because it runs six nodes at once.
func TestMovingClusterToNewNodesLosesNoWrites(t *testing.T) {
	p := startProduction(t, shape{nodes: founders, replicas: 3})
	for range founders {
		p.addNode()
	}
	p.startNodes()
	p.awaitSettled()
	later := p.addNode() // configure it now, because addNode derives the name from len(p.nodes)
	p.nodes = p.nodes[:2*founders]

	newSite := &deployment{t: t, tokens: p.tokens, nodes: p.nodes[founders:]}
	p.shop.pause()
	p.shop.connect(newSite)
	p.shop.resume()
	p.backup.stop()
	p.backup.env["DHT_ADDR"] = strings.Join(newSite.addresses(), ",")
	p.backup.start()
	lock, err := p.shop.client.Lock(t.Context(), "shop/lock", waitTimeout)
	must(t, err)

	for _, n := range p.nodes[:founders] {
		p.run("leave", n.name)
		n.stop()
		p.nodes = p.nodes[1:]
		p.awaitSettled()
	}
	must(t, lock.Unlock(t.Context()))

	p.nodes = append(p.nodes, later)
	p.startNodes()
	p.awaitSettled()

	p.audit()
}
