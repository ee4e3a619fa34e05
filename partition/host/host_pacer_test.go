package host

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

// machine simulates a node whose clients' latency depends on the rate of its background work.
type machine struct {
	latency   func(rate float64) time.Duration // of a request; nil: there are no clients
	writeRate int                              // bytes a second that clients write
	isBursty  bool                             // the writes of each second come at once
	kind      workKind
}

// fullSpeed is the rate of background work that nothing slows, in bytes a second.
const fullSpeed = chunkBytes * 400

// run returns the rate of background work once it has settled, and the clients' mean latency meanwhile.
func (m machine) run(t *testing.T, maxRate int) (rate float64, latency time.Duration) {
	const idle, settling, measured = 5 * time.Second, 20 * time.Second, 20 * time.Second
	synctest.Test(t, func(t *testing.T) {
		p, start := newPacer(maxRate), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), idle+settling+measured)
		defer cancel()
		var mu sync.Mutex
		var recent, total, requests int
		var running sync.WaitGroup

		// Timers that are due together fire in any order. So the pacer ticks just after the clients' samples, and the work
		// starts just after that.
		running.Go(func() { time.Sleep(time.Microsecond); p.run(ctx) })
		running.Go(func() {
			every(paceInterval, func(context.Context) {
				mu.Lock()
				defer mu.Unlock()
				if !m.isBursty {
					p.wrote(m.writeRate / int(time.Second/paceInterval))
				} else if time.Since(start)%time.Second == 0 {
					p.wrote(m.writeRate)
				}
				if m.latency != nil {
					took := m.latency(float64(recent) / paceInterval.Seconds())
					p.observe(writeLatency, took)
					if time.Since(start) > idle+settling {
						latency, requests = latency+took, requests+1
					}
				}
				recent = 0
			})(ctx)
		})

		for time.Sleep(idle + 2*time.Microsecond); ctx.Err() == nil; p.wait(ctx, m.kind) {
			time.Sleep(time.Second * chunkBytes / fullSpeed)
			p.charge(chunkBytes, m.kind)
			mu.Lock()
			if recent += chunkBytes; time.Since(start) > idle+settling {
				total += chunkBytes
			}
			mu.Unlock()
		}

		running.Wait()
		rate, latency = float64(total)/measured.Seconds(), latency/time.Duration(max(requests, 1))
	})
	return rate, latency
}

func TestPacerUsesSpareCapacity(t *testing.T) {
	const usual, mib = 2 * time.Millisecond, 1 << 20
	steady := func(float64) time.Duration { return usual }
	// Above 30 MiB/s requests queue up.
	saturating := func(rate float64) time.Duration { return usual + time.Duration(max(rate/mib-30, 0))*time.Millisecond }

	random := rand.New(rand.NewPCG(1, 2))
	erratic := func(float64) time.Duration { return time.Duration(random.ExpFloat64() * float64(10*usual)) }

	started := false
	highFromTheStart := func(rate float64) time.Duration { // of the work, whatever its rate
		if started = started || rate > 0; started {
			return 10 * usual
		}
		return usual
	}

	for _, c := range []struct {
		name             string
		machine          machine
		maxRate          int
		minWant, maxWant float64
		maxLatency       time.Duration // 0: any
	}{
		{name: "without clients", minWant: 0.99 * fullSpeed, maxWant: 1.01 * fullSpeed},
		{name: "beside clients with normal latency", machine: machine{latency: steady}, minWant: 0.99 * fullSpeed, maxWant: 1.01 * fullSpeed},
		{name: "on a machine whose latency is erratic anyway", machine: machine{latency: erratic}, minWant: 0.8 * fullSpeed, maxWant: 1.01 * fullSpeed},
		{name: "with a cap", machine: machine{latency: steady}, maxRate: 10 * mib, minWant: 9.9 * mib, maxWant: 10.1 * mib},
		{name: "beside clients that it slows", machine: machine{latency: saturating}, minWant: 20 * mib, maxWant: 35 * mib, maxLatency: 2 * usual},
		{name: "beside clients that something else slows", machine: machine{latency: highFromTheStart}, minWant: 0.99 * fullSpeed, maxWant: 1.01 * fullSpeed},
		{
			name: "a transfer beside writes that it slows", machine: machine{latency: saturating, writeRate: 15 * mib, kind: transferWork},
			minWant: 3 * 15 * mib, maxWant: 1.01 * fullSpeed,
		},
		{
			name: "a transfer beside bursts of writes", machine: machine{latency: saturating, writeRate: 15 * mib, isBursty: true, kind: transferWork},
			minWant: 3 * 15 * mib, maxWant: 1.01 * fullSpeed,
		},
		{
			name: "a capped transfer beside writes", machine: machine{latency: steady, writeRate: 15 * mib, kind: transferWork}, maxRate: 10 * mib,
			minWant: 9.9 * mib, maxWant: 10.1 * mib,
		},
	} {
		rate, latency := c.machine.run(t, c.maxRate)
		if rate < c.minWant || rate > c.maxWant || c.maxLatency != 0 && latency > c.maxLatency {
			t.Errorf("%s: %.1f MiB/s with a latency of %v, want %.1f to %.1f", c.name, rate/mib, latency, c.minWant/mib, c.maxWant/mib)
		}
	}
}

func TestPacerKeepsMinRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPacer(0)
		for i := range 50 {
			p.charge(chunkBytes, bulkWork)
			p.observe(readLatency, time.Millisecond<<(i/2)*time.Duration(2+i%2))
			p.adjust(0)
			time.Sleep(paceInterval)
		}
		if p.adaptive.rate < minBackgroundRate || p.adaptive.rate > 2*minBackgroundRate {
			t.Errorf("while the latency rises without end: %.0f bytes a second, want %d", p.adaptive.rate, minBackgroundRate)
		}
	})
}

// shareOfCap works in steps for two minutes, and returns the share of the pacer's cap that this has taken.
func shareOfCap(ctx context.Context, p *pacer, kind workKind, stepBytes int) float64 {
	const length = 2 * time.Minute
	total := 0
	for start := time.Now(); time.Since(start) < length; total += stepBytes {
		p.pace(rpc.NewCaller(ctx), DefaultTimeout, kind)
		p.charge(stepBytes, kind)
	}
	return float64(total) / length.Seconds() / p.fixed.rate
}

func TestIncrementalBackupGetsFairShareOfRateLimit(t *testing.T) {
	const maxRate, smallPage = 1 << 20, 16 << 10
	for _, c := range []struct {
		name      string
		kind      workKind
		stepBytes int
		minShare  float64
	}{
		{"a full backup", bulkWork, rpc.SnapshotPageBytes, 0.45},
		{"a transfer", transferWork, chunkBytes, 0.45},
		{"steps that take most of the cap, since their wait is limited", bulkWork, 4 * maxRate, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPacer(maxRate)
			alone := shareOfCap(t.Context(), p, incrementWork, smallPage)

			done := make(chan float64)
			go func() { done <- shareOfCap(t.Context(), p, c.kind, c.stepBytes) }()
			share := shareOfCap(t.Context(), p, incrementWork, smallPage)
			other := <-done

			if math.Abs(alone-1) > 0.01 || min(share, other) < c.minShare || share+other > 1.1 {
				t.Errorf("got %.2f alone, and then %.2f beside %.2f for %s", alone, share, other, c.name)
			}
		})
	}
}

// Even at high client latency, an incremental backup must take less time than the writes that it covers.
func TestIncrementalBackupOutpacesWritesWhileThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const values, writing = 100, 2 * time.Second // three times minBackgroundRate
		w := twoNodes(t, nil)
		defer w.close()
		p := w.node(1).pacer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go every(time.Millisecond, func(context.Context) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.adaptive.rate = minBackgroundRate
		})(ctx)
		for i := range values {
			w.put(1, fmt.Sprint("key", i), strings.Repeat("v", rpc.SnapshotPageBytes-100))
			time.Sleep(writing / values)
		}

		start := time.Now()
		keys, err := w.changesSince(1, partition.EntryID{})

		if took := time.Since(start); err != nil || len(keys) < values || took >= writing {
			t.Errorf("the changes of %v: got %d keys in %v, %v", writing, len(keys), took, err)
		}
	})
}

// filling is how many values a Host starts with, and the limit of its background work.
type filling struct{ values, maxRate int }

// openFilled opens a host with that many values, each of which fills a page of a snapshot.
func openFilled(t *testing.T, f filling) (h *Host, closeAll func()) {
	h, closeAll = openTest(t, func(c *Config) { c.BackgroundRate = f.maxRate })
	for i := range f.values {
		h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, rpc.SnapshotPageBytes-100))
	}
	return h, closeAll
}

// backUp reads a snapshot of the only partition, and returns how long that took. It calls meanwhile after each page.
func (h *Host) backUp(t *testing.T, meanwhile func()) time.Duration {
	start := time.Now()
	if err := h.SnapshotOf(t.Context(), 0, nil, unlimitedMemory, func(partition.Page) error { meanwhile(); return nil }); err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}

func TestPacerDoesNotDelayBackupAtNormalLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openFilled(t, filling{values: 20})
		defer closeAll()
		took := h.backUp(t, func() {
			res, err := h.Get(t.Context(), []byte("missing"), 100)
			if res.Close(); err != nil {
				t.Error(err)
			}
		})
		if took != 0 {
			t.Errorf("the backup has waited for %v", took)
		}
	})
}

func TestPacerCapLimitsBackupAndRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const steps = 21
		h, closeAll := openFilled(t, filling{values: steps, maxRate: 10 * rpc.SnapshotPageBytes})
		defer closeAll()
		batches := func(background bool) time.Duration {
			start := time.Now()
			for range steps {
				op := partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte(strings.Repeat("v", rpc.SnapshotPageBytes))}
				h.Batch(t.Context(), []*partition.Request{{Op: op, Background: background}})
			}
			return time.Since(start)
		}
		backup, others, restore := h.backUp(t, func() {}), batches(false), batches(true)
		if backup.Round(time.Second) != 2*time.Second || restore.Round(time.Second) != 2*time.Second || others != 0 {
			t.Errorf("the backup took %v and the restore %v, want 2 s each; other batches took %v, want 0", backup, restore, others)
		}
	})
}

// A page request times out after Config.Timeout.
func TestBackupDoesNotTimeOutUnderVeryLowRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openFilled(t, filling{values: 3, maxRate: 1})
		defer closeAll()
		if took := h.backUp(t, func() {}); took >= 2*h.cfg.Timeout {
			t.Errorf("3 pages took %v, with a timeout of %v for each", took, h.cfg.Timeout)
		}
	})
}

func TestPacerObservesOnlyClientLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openFilled(t, filling{values: 1})
		defer closeAll()

		put := partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v")}
		resolve := &txn.Step{Kind: txn.Resolve, Term: h.Map().Rows[0].Term, Operation: txn.Operation{Op: partition.Op{Key: put.Key}}}
		serve := func(q rpc.Call) func() {
			return func() {
				head, rest := rpc.EncodeRequest(q)
				h.Serve(t.Context(), 2, append(head, rest...))
			}
		}

		for _, c := range []struct {
			name    string
			request func()
			want    [schedulerLatency]int64
		}{
			{"a read", func() { res, _ := h.Get(t.Context(), put.Key, 10); res.Close() }, [...]int64{1, 0, 0, 0, 0}},
			{"a read of another node", serve(&rpc.Read{Key: put.Key, MaxBytes: 10}), [...]int64{1, 0, 0, 0, 0}},
			{"a write", func() { h.do(t, put.Kind, "k", put.Value) }, [...]int64{0, 1, 0, 0, 0}},
			{"a large write", func() { h.do(t, put.Kind, "k", make([]byte, 1<<20)) }, [...]int64{0, 0, 0, 0, 0}},
			{"a batch", func() { h.Batch(t.Context(), []*partition.Request{{Op: put}}) }, [...]int64{0, 0, 1, 0, 0}},
			{"a transaction", func() { h.Transact(t.Context(), &txn.Request{Operations: []txn.Operation{{Op: put}}}) }, [...]int64{0, 0, 0, 1, 0}},
			{"a step of another node", serve(&rpc.Steps{Steps: []*txn.Step{resolve}}), [...]int64{0, 0, 0, 0, 1}},
			{"a restore", func() { h.Batch(t.Context(), []*partition.Request{{Op: put, Background: true}}) }, [...]int64{0, 0, 0, 0, 0}},
			{"a listing", func() { h.List(t.Context(), partition.Listing{Bytes: 1 << 10}) }, [...]int64{0, 0, 0, 0, 0}},
			{"a backup", serve(&rpc.SnapshotPage{MaxBytes: 10}), [...]int64{0, 0, 0, 0, 0}},
		} {
			time.Sleep(time.Second + time.Millisecond) // the pacer forgets the earlier ones
			c.request()

			var got [schedulerLatency]int64
			for kind := range got {
				got[kind] = h.pacer.latencies[kind].count.Load()
			}
			if got != c.want {
				t.Errorf("%s: counted as %v reads, writes, batches, transactions and steps, want %v", c.name, got, c.want)
			}
		}
	})
}
