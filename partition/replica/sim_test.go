package replica

import (
	"cmp"
	"flag"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

var (
	simHistories = flag.Int("histories", 0, "how many histories to simulate; 0: 200, or 1000 with the build tag soak")
	simTrace     = flag.Bool("events", false, "print the events of a failing history")
)

const (
	simFaults     = 6 * time.Second
	simSettleTime = 17 * time.Second
	simQuiet      = 3 * time.Second // the final part of simSettleTime, without client requests
	// maxSerialChunks is how many chunk delays are added to simSettleTime, to give slow transfers time to finish. One
	// node may have to send eight snapshots of about 50 chunks, two at a time.
	maxSerialChunks = 200
)

// describe prints the state of every replica.
func (w *simulation) describe(logf func(string, ...any)) {
	for _, n := range w.nodes {
		if n.core == nil {
			continue
		}
		for _, p := range n.core.peers {
			logf("node %d at %v (true %v, map %d): of node %d: %+v", n.id, n.clock(), w.now, n.core.m.Version, p.id, p)
		}
		for _, r := range n.core.replicas {
			if r == nil {
				continue
			}
			logf("node %d partition %d: %+v missing %+v durable %d unstored %d row %+v", n.id, r.id, r.log, r.log.Missing, r.durable, r.pendingWrites, *r.row)
			if r.primary == nil {
				continue
			}
			logf("   primary, phase %d window %v-%d proposed %+v", r.primary.phase, r.primary.logTail.base, r.primary.logTail.last(), r.primary.proposed)
			for _, pr := range r.primary.others {
				logf("   replica on %d: state %d promoting %v needsSnapshot %v acked %d sent %d last %v common %v transfer %+v unreachable %v requestSentAt %v waitingSince %v",
					pr.id, pr.state, pr.promoting, pr.needsSnapshot, pr.acked, pr.sent, pr.last, pr.common, pr.transfer, pr.health.IsUnreachable(), pr.requestSentAt, pr.waitingSince)
			}
		}
	}
}

func TestMain(m *testing.M) {
	// A simulation has a small live heap, so by default the garbage collector would run constantly.
	debug.SetGCPercent(1000)
	m.Run()
}

// playHistories runs simulations with consecutive seeds in parallel, and returns how many it ran. That count is the
// -histories flag divided by the argument every.
func playHistories(t *testing.T, every int64, play func(seed uint64) (*simulation, error)) int64 {
	first := soak.Seed(t)
	histories := int64(cmp.Or(*simHistories, soak.Size(200, 1000)))
	histories = max(histories/every, 1)
	t.Logf("%d histories from seed %d", histories, first)

	var next atomic.Int64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < histories && !t.Failed(); i = next.Add(1) - 1 {
				if i > 0 && i%10000 == 0 {
					t.Logf("%d histories started", i)
				}

				w, err := play(first + uint64(i))
				if err == nil {
					continue
				}
				t.Errorf("seed %d at %v after %d steps: %v", w.seed, w.now, w.steps, err)
				if *simTrace {
					for _, line := range w.trace {
						t.Log(line)
					}
					w.describe(t.Logf)
				}
			}
		})
	}

	wg.Wait()
	return histories
}

// TestEveryHistoryKeepsTheInvariants simulates whole clusters under random faults. To replay a failing history:
// -seed N -histories 1 -events.
func TestEveryHistoryKeepsTheInvariants(t *testing.T) {
	var reads, writes, commits, adds, refused, transfers, skipping, corrupt, expired atomic.Int64
	var mu sync.Mutex
	var txns txnCounts
	histories := playHistories(t, 1, func(seed uint64) (*simulation, error) {
		w := newMixedSimulation(seed)
		err := w.run(simFaults, simSettleTime)
		if w.txns != nil {
			mu.Lock()
			txns.add(&w.txns.counts)
			mu.Unlock()
		}

		reads.Add(int64(w.oracle.reads))
		writes.Add(int64(w.oracle.writes))
		commits.Add(int64(w.oracle.commits))
		adds.Add(int64(w.oracle.adds))
		refused.Add(int64(w.oracle.failedAdds))
		transfers.Add(int64(w.oracle.transfers))
		skipping.Add(int64(w.oracle.compactedDeltas))
		corrupt.Add(int64(w.oracle.corrupt))
		expired.Add(int64(w.oracle.expired))
		return w, err
	})

	t.Logf("%d reads, %d writes acknowledged, %d entries committed (%d of adds, %d adds failed), %d transfers (%d from compacted logs), %d replicas found damaged, %d values expired",
		reads.Load(), writes.Load(), commits.Load(), adds.Load(), refused.Load(), transfers.Load(), skipping.Load(), corrupt.Load(), expired.Load())
	t.Log(&txns)

	isZero := func(n *int) bool { return *n == 0 }
	if histories >= 100 && (slices.ContainsFunc(txns.all(), isZero) || writes.Load() == 0 || adds.Load() == 0 || refused.Load() == 0 || reads.Load() == 0 || skipping.Load() == 0 || corrupt.Load() == 0 || expired.Load() == 0) {
		t.Error("the histories did too little to show anything")
	}
}
