//go:build e2e

package runbook_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// awaitDifferences waits until dht status exits with 0, and has exactly one "nodes differ in" line for each of endings.
func (p *production) awaitDifferences(endings ...string) {
	p.t.Helper()
	must(p.t, harness.PollEvery(200*time.Millisecond, waitTimeout, func() error {
		r := p.tryPaste(p.nodes[0], "dht status")
		matches := r.Exit == harness.ExitOK && strings.Count(r.Stdout, "nodes differ in") == len(endings)
		for _, ending := range endings {
			matches = matches && strings.Contains(r.Stdout, ending+"\n")
		}
		if !matches {
			return fmt.Errorf("got %+v, want the differences %q", r, endings)
		}
		return nil
	}))
}

func TestStatusReportsNodeThatMissedChangeOfCredentials(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3, tls: true})
	missed := p.nodes[2]
	copyTokens := func() { harness.ExpectExit(t, runIn(t, p.home, "cp tokens new && mv new tokens3"), harness.ExitOK) }
	copyTokens()
	p.roll([]*node{missed}, func(n *node) { n.env["DHT_TOKENS"] = filepath.Join(p.home, "tokens3") })
	p.awaitDifferences()

	harness.ExpectExit(t, runIn(t, p.home, "grep -v ^prometheus tokens > new && mv new tokens"), harness.ExitOK)
	missed.issueCertificate(p.home, "127.0.0.2")
	p.awaitDifferences("(--tokens): peer1, peer2 versus peer3", "own address: peer1, peer2 versus peer3")

	copyTokens()
	missed.issueCertificate(p.home, "127.0.0.1")
	p.awaitDifferences()

	p.audit()
}
