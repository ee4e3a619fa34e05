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

// The steps are those of kubernetes.md, and the applications know only the Service's address (P19). The test runs
// alone, because its six nodes and seven applications are enough for two cores.
func TestGrowRestartAndShrinkBehindOneAddress(t *testing.T) {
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

	// This order leaves most connections at the nodes that will leave.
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
		awaitSales(t, tills) // the pod runs on until Helm removes it
		n.stop()
		p.nodes = p.nodes[:len(p.nodes)-1]
		p.awaitSettled()
	}

	closeTills()
	p.auditWith(tills)
}

// newTills returns a till with plain HTTP, and one for each client of today and of 0.21.0, the last release that knew
// nothing of retirement.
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

// runTills has all tills sell until ctx is done. Those with one of our clients also share a lock, and follow the totals.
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

// awaitSales waits until each till has begun and finished a sale.
func awaitSales(t *testing.T, tills []*till) {
	t.Helper()
	for _, tl := range tills {
		want := tl.sales.Load() + 2
		harness.Await(t, patience, tl.name+" sells", func() error {
			if got := tl.sales.Load(); got < want {
				return fmt.Errorf("got %d sales, want %d", got, want)
			}
			return nil
		})
	}
}

// auditWith is audit with the writes of tills that have closed. It also checks that each follow ends with those.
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
			harness.Await(p.t, patience, "the follow of "+tl.name, func() error { return tl.checkFollowed(wantTotals) })
		}
	}
}
