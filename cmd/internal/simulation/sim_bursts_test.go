package simulation

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// loadBursts concentrates the load around faults.
//
// Most protocol rules matter only for a few milliseconds around a fault, and a constant load dense enough to test them
// would cost minutes of CPU per simulation. Instead, several clients send back-to-back calls just before each fault,
// and the fault is injected as one call is acknowledged. The calls that the fault delays are also the first to reach
// the next primary. To save more CPU, these clients use directClient instead of HTTP.
type loadBursts struct {
	world    *world
	load     *workload
	timeline *timeline
	ctx      context.Context // makes a node reject calls while it is in another cluster
	counters *counters
	running  atomic.Int32 // number of active burst clients
}

const (
	callsInBurst = 5 // per client
	// maxBursts limits concurrent bursts, which would otherwise pile up during an outage.
	maxBursts = 3
	// backgroundInterval is the time between calls of the background load, which exercises replicas that are catching
	// up.
	backgroundInterval = 100 * time.Millisecond
)

func newLoadBursts(w *world, load *workload, tl *timeline, stored *invariants) *loadBursts {
	ctx, err := load.runningMembers()[0].Service().ExpectCluster(load.c.ctx, load.main)
	harness.Must(load.c.t, err)

	s := &loadBursts{world: w, load: load, timeline: tl, ctx: ctx}
	s.counters = newCounters(s, stored)
	return s
}

// start runs one burst without a fault, and then starts the background load.
func (s *loadBursts) start() {
	if s.world.burstClients == 0 {
		return
	}

	r := s.world.random("rushes") // changing this string changes the calls that each seed generates
	s.checkQueues(r)
	s.watchHiddenKeys(fork(r))
	s.load.openLoop(backgroundInterval, func() func() {
		call, r := oneOf(r, s.counters.add, s.counters.readSeveral), fork(r)
		return func() { call(r) }
	})
	s.counters.stored.onChange(s.counters.addAtNewPrimaries)
}

// checkQueues checks that conflicting transactions finish promptly. A deadlock would last until a timeout.
func (s *loadBursts) checkQueues(r *rand.Rand) {
	const clients, stepsOfTurn = 8, 30
	limit := clients * stepsOfTurn * (s.world.usualFsync() + s.world.roundTrip())

	var all sync.WaitGroup
	for range clients {
		r := fork(r)
		all.Go(func() {
			start := time.Now()
			s.counters.addToSeveral(r)
			if took := time.Since(start); took > limit && s.world.retransmissions == 0 {
				s.load.c.t.Errorf("check of queues: without a fault, a transaction took %v, want %v at most", took, limit)
			}
		})
	}
	all.Wait()
}

// launch starts a burst. It returns partway through the burst, just as a call completes, or after one second at most.
func (s *loadBursts) launch(r *rand.Rand) {
	clients := s.world.burstClients
	if int(s.running.Load()) >= maxBursts*clients {
		return
	}

	answered := make(chan struct{}, clients*callsInBurst)
	for range clients {
		r := fork(r)
		s.running.Add(1)
		s.load.spawn(func() {
			defer s.running.Add(-1)
			for range callsInBurst {
				s.call(r)
				answered <- struct{}{}
			}
		})
	}
	s.raceExpiry(fork(r))

	outage := time.After(time.Second)
	for range 1 + r.IntN(2*clients) {
		select {
		case <-answered:
		case <-outage:
			return
		}
	}
}

func (s *loadBursts) call(r *rand.Rand) {
	switch draw := r.IntN(20); {
	case draw < 7:
		s.counters.add(r)
	case draw < 13:
		s.counters.addToSeveral(r)
	case draw < 17:
		s.counters.readSeveral(r)
	case draw < 19:
		s.counters.readInKeyOrder(r)
	default:
		s.tryHiddenKeys(r)
	}
}

// client returns a client for a random running node, or nil if it finds none.
func (s *loadBursts) client(r *rand.Rand) *directClient {
	for range s.world.nodes {
		if n, _ := s.load.pick(r); n != nil {
			return &directClient{n}
		}
	}
	return nil
}
