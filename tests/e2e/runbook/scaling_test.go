//go:build e2e

package runbook_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"pipelinedht/tests/harness"
)

// The test follows kubernetes.md, with applications that know only the Service's address (guarantee P19). It is not
// parallel, because its six nodes and seven applications keep two cores busy.
func TestClientsBehindLoadBalancerSurviveScalingAndRestarts(t *testing.T) {
	p := startProduction(t, shape{nodes: founders, replicas: 3})
	service := startBalancer(t)
	service.add(p.nodes...)
	tills := p.newTills(service.address)
	closeTills := inBackground(t, func(ctx context.Context) { runTills(ctx, tills) })
	awaitSales(t, tills)

	added := []*node{p.addNode(), p.addNode(), p.addNode()}
	p.startNodes()
	service.add(added...)
	p.awaitSettled()

	// Restart in reverse order, so that most connections end up on the nodes that will be decommissioned.
	for _, n := range slices.Backward(p.nodes) {
		p.t.Log("restarting", n.name)
		service.remove(n)
		p.roll([]*node{n}, func(*node) {})
		service.add(n)
	}

	for _, n := range slices.Backward(added) {
		p.t.Log("decommissioning", n.name)
		p.run("leave", n.name)
		service.awaitReady(n, false)
		awaitSales(t, tills) // clients must make progress while the pod still runs, before Helm removes it
		n.stop()
		p.nodes = p.nodes[:len(p.nodes)-1]
		p.awaitSettled()
	}

	closeTills()
	p.auditWith(tills)
}

// newTills returns seven sample applications. One uses plain HTTP. The others use the three client libraries, both in
// their current version and in 0.21.0, the last release whose clients cannot recognize a retired node.
func (p *production) newTills(address string) []*till {
	const releasedLevel = 9
	t := p.t
	plain := harness.NewClient(address)
	plain.Token = p.tokens.ByName["shop"]
	t.Cleanup(plain.Close)
	tills := []*till{{t: t, name: "http", client: plain, mayFail: true}}

	commit := harness.Releases(t)[releasedLevel-1]
	released := driverCommands(t, harness.SourceOfCommit(t, commit), func(name string) string {
		return harness.FileOfCommit(t, commit, name)
	})
	current := driverCommands(t, harness.Path(t, "."), func(name string) string {
		served, err := plain.Do("GET", "/client/"+name, nil)
		must(t, err)
		return served.Body
	})

	table := args{"nodes": []string{address}, "token": plain.Token, "retryAllWrites": true}
	for language := range current {
		tills = append(tills,
			&till{t: t, name: language, client: startDriver(t, current[language], table)},
			&till{t: t, name: "released-" + language, client: startDriver(t, released[language], table), mayFail: true},
		)
	}
	return tills
}

// runTills runs the sample applications until ctx is done. Those that use a client library also contend for one lock,
// and watch the sales totals.
func runTills(ctx context.Context, tills []*till) {
	var running sync.WaitGroup
	var holders atomic.Int32
	for _, tl := range tills {
		running.Go(func() { tl.sell(ctx) })
		if d, ok := tl.client.(*driver); ok {
			running.Go(func() { tl.contend(ctx, d, &holders) })
			_ = tl.report(d.start("follow", args{"prefix": totals}, func(r reply) { tl.followed.Store(&r) }))
		}
	}
	running.Wait()
}

// awaitSales waits until each sample application has completed a sale that began after this call.
func awaitSales(t *testing.T, tills []*till) {
	t.Helper()
	for _, tl := range tills {
		want := tl.sales.Load() + 2
		harness.Await(t, waitTimeout, tl.name+" sells", func() error {
			if got := tl.sales.Load(); got < want {
				return fmt.Errorf("got %d sales, want %d", got, want)
			}
			return nil
		})
	}
}

// auditWith adds the writes of the tills, which must have stopped, to the expected data, and checks the cluster and its
// backup. It also checks that each till's watch reaches the final sales totals.
func (p *production) auditWith(tills []*till) {
	p.t.Helper()
	p.shop.pause()
	must(p.t, p.shop.delete(safeKey)) // the last unlock may have failed

	wantTotals := make(map[string]string)
	for _, tl := range tills {
		sales := tl.sales.Load()
		for i := range sales {
			p.shop.acknowledged[tl.saleKey(i+1)] = "sold"
		}
		wantTotals[totals+tl.name] = fmt.Sprint(sales)
	}
	maps.Copy(p.shop.acknowledged, wantTotals)
	p.t.Log("acknowledged:", wantTotals)
	p.audit()

	for _, tl := range tills {
		if _, follows := tl.client.(*driver); follows {
			harness.Await(p.t, waitTimeout, "the follow of "+tl.name, func() error { return tl.checkFollowed(wantTotals) })
		}
	}
}
