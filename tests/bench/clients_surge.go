package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"pipelinedht/tests/bench/app"
)

// Durations of the surge benchmark's phases. It runs calm, surge, recovery and calm again, and compares the goodput of
// the two calm phases.
const (
	calmSeconds     = 3
	surgeSeconds    = 8
	recoverySeconds = 5
)

// The offered load, in multiples of the node's capacity.
const (
	calmLoad  = 0.5
	surgeLoad = 2.5
)

// surgeCores is the node's CPU limit. It is low enough for an application on the same machine to overload the node.
const surgeCores = 0.15

// measureSurge checks whether a node recovers after a load spike, even though callers time out and retry.
func measureSurge(b *bench) {
	run := func(name string, over link) {
		title := fmt.Sprintf("Surge, %s, %s", name, over)
		if b.isSelected(title) {
			b.scope(name, func(b *bench) { b.reportSurge(title, b.startStoreOf(1, name, over)) })
		}
	}

	run(ourStore, plainLink)
	run(ourStore, tlsLink)
	if slices.Contains(b.beside, releaseStore) {
		run(releaseStore, tlsLink)
	}
}

func (b *bench) reportSurge(title string, s *store) {
	b.throttle(s.servers[0], surgeCores)
	// The best number of callers depends on the client.
	capacity := max(b.closedLoopRate(s, b.appLoad(app.Get, 64)), b.closedLoopRate(s, b.appLoad(app.Get, 512)))
	phase := func(load float64, seconds int) []int { return steadyRates(load*capacity, seconds) }
	rates := slices.Concat(phase(calmLoad, calmSeconds), phase(surgeLoad, surgeSeconds), phase(calmLoad, recoverySeconds+calmSeconds))

	load := b.appLoad(app.Get, 0)
	load.Deadline = time.Second
	var goodput []int64
	b.callApp(b.startApp(s.Cluster), "App.Offer", app.Schedule{Load: load, Rates: rates, Attempts: 3}, &goodput)

	// Use the best second as the baseline. The surge also fails calls that began just before it, which would lower a
	// mean and overstate the recovery.
	before := float64(slices.Max(goodput[:calmSeconds]))
	var after float64
	for _, succeeded := range goodput[len(goodput)-calmSeconds:] {
		after += float64(succeeded) / calmSeconds
	}

	b.printf("\n%s: one node with %.2f cores has a capacity of %.0f Gets/s\n", title, surgeCores, capacity)
	b.printGoodput(rates, goodput)
	if before == 0 {
		b.printf("no call has succeeded before the surge, so there is no ratio\n")
		return
	}
	b.printf("goodput %d s after the surge / before: %.2f\n", recoverySeconds, after/before)
}

func steadyRates(rate float64, seconds int) []int { return slices.Repeat([]int{int(rate)}, seconds) }

func (b *bench) printGoodput(offered []int, goodput []int64) {
	b.printf("offered each second %6d\ngoodput             %6d\n", offered, goodput)
}

// closedLoopRate returns the calls per second that a new application reaches after a warm-up.
func (b *bench) closedLoopRate(s *store, load app.Load) (calls float64) {
	b.scope("capacity", func(b *bench) {
		r := b.appRow("", s, load)
		b.runRound(r, time.Second/2)
		if b.clientRoundTrip > 0 {
			b.runRound(r, 3*time.Second) // a distant client needs longer to open its connections
		}
		calls = rate(b.runRound(r, time.Second))
	})
	return calls
}

// throttle limits a server to a fraction of one core until the scope ends. Like a container's CPU limit, it pauses the
// process when its quota is spent, but it needs no privileges.
func (b *bench) throttle(s server, cores float64) {
	const (
		interval = 5 * time.Millisecond
		burst    = 100 * time.Millisecond // for how long an unused quota is kept
	)
	ctx, cancel := context.WithCancel(b.ctx)
	var limiter sync.WaitGroup
	b.Cleanup(func() {
		cancel()
		limiter.Wait()
	})

	limiter.Go(func() {
		defer syscall.Kill(s.pid, syscall.SIGCONT)
		used := b.cpuTime([]server{s})
		paidUntil := time.Now()
		for ctx.Err() == nil {
			time.Sleep(interval)
			spent := b.cpuTime([]server{s}) - used
			used += spent
			debt := max(time.Until(paidUntil), -burst) + time.Duration(float64(spent)/cores)
			paidUntil = time.Now().Add(debt)

			if debt > 0 {
				b.must(syscall.Kill(s.pid, syscall.SIGSTOP))
				time.Sleep(debt)
				b.must(syscall.Kill(s.pid, syscall.SIGCONT))
			}
		}
	})
}
