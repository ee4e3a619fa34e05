package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

const cutAccounts = 24

func cutAccount(i int) string { return fmt.Sprintf("bank/%02d", i) }

// cutTransfer moves 1 from the first account to each of the others.
func cutTransfer(from int, to ...int) *txn.Request {
	line := func(i, by int) txn.Operation {
		add := partition.Add{By: int64(by)}
		return txn.Operation{Op: partition.Op{Kind: partition.OpAdd, Key: []byte(cutAccount(i)), Add: add}}
	}
	req := &txn.Request{Operations: []txn.Operation{line(from, -len(to))}}
	for _, i := range to {
		req.Operations = append(req.Operations, line(i, 1))
	}
	return req
}

// cutBank is a bank under load, whose accounts add up to 0.
type cutBank struct {
	done, failed atomic.Int64
	stop         func()
}

func (w *world) startCutBank(through ...id) *cutBank {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	b := &cutBank{stop: func() { cancel(); wg.Wait() }}
	for worker := range 4 {
		n, r := w.node(through[worker%len(through)]), rand.New(rand.NewPCG(1, uint64(worker)))
		wg.Go(func() {
			for ctx.Err() == nil {
				accounts := r.Perm(cutAccounts)
				if resp, err := n.Transact(context.Background(), cutTransfer(accounts[0], accounts[1:2+worker%2]...)); err == nil && resp.Committed {
					b.done.Add(1)
				} else {
					b.failed.Add(1)
				}
				time.Sleep(time.Duration(r.IntN(20)) * time.Millisecond)
			}
		})
	}
	w.wait(5*time.Second, "transfers run", func() bool { return b.done.Load() > 20 })
	return b
}

// readCut returns the values with a prefix in a cut, or in plain snapshots if cut is nil.
func (w *world) readCut(through id, cut *txn.Cut, prefix string) (map[string]string, error) {
	n, values := w.node(through), make(map[string]string)
	collect := func(page partition.Page) error {
		for _, item := range page.Items {
			values[string(item.Key)] = string(item.Record.Value)
		}
		return nil
	}
	for i := range n.Map().Rows {
		p := partition.ID(i)
		var err error
		if cut == nil {
			err = n.SnapshotOf(w.t.Context(), p, []byte(prefix), unlimitedMemory, collect)
		} else {
			err = n.ReadCut(w.t.Context(), txn.View{Cut: cut.ID, Holder: cut.Holders[p]}, p, []byte(prefix), unlimitedMemory, collect)
		}
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}

// balance returns the sum of all values. It fails if there are none, or one is no number, as a hidden record would be.
func (w *world) balance(through id, cut *txn.Cut) (sum int) {
	w.t.Helper()
	values, err := w.readCut(through, cut, "")
	if err != nil || len(values) == 0 {
		w.t.Fatalf("got %d accounts, %v", len(values), err)
	}
	for key, value := range values {
		n, err := strconv.Atoi(strings.TrimSuffix(value, "\x00")) // a stored value ends with its field count
		if err != nil {
			w.t.Fatalf("%q is %q", key, value)
		}
		sum += n
	}
	return sum
}

func (w *world) openCut(through id) *txn.Cut {
	w.t.Helper()
	cut, err := w.node(through).OpenCut(w.t.Context(), txn.AllKeys)
	if err != nil {
		w.t.Fatal(err)
	}
	return &cut
}

func (w *world) expectLost(through id, cut *txn.Cut, why string) {
	w.t.Helper()
	if _, err := w.readCut(through, cut, ""); !errors.Is(err, txn.ErrViewLost) || !strings.Contains(err.Error(), why) {
		w.t.Errorf("got %v, want a lost view and %q", err, why)
	}
}

func (w *world) openCuts() (count int) {
	for _, n := range w.nodes {
		count += n.cuts.views.len()
	}
	return count
}

// stepCut executes steps of cut 1 at a node, as a coordinator would that is gone afterwards.
func (w *world) stepCut(at id, kinds ...rpc.CutStepKind) (err error) {
	n := w.node(at)
	var led []partition.ID
	for p, row := range n.Map().Rows {
		if row.Primary == at {
			led = append(led, partition.ID(p))
		}
	}
	for _, kind := range kinds {
		if err = n.Execute(rpc.NewCaller(w.t.Context()), &rpc.CutStep{Kind: kind, Cut: 1, Partitions: led}); err != nil {
			break
		}
	}
	return err
}

func TestConsistentCutContainsNoPartialTransaction(t *testing.T) {
	for name, start := range map[string]func(testing.TB) *world{"disk": threeNodes, "memory": threeNodesInMemory} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := start(t)
				defer w.close()
				bank := w.startCutBank(1, 2, 3)
				defer bank.stop()

				torn := 0
				for round := range 8 {
					through := id(1 + round%3)
					cut := w.openCut(through)
					if sum := w.balance(through, cut); sum != 0 {
						t.Errorf("cut %d: the sum is %d", round, sum)
					}
					w.node(through).ReleaseCut(t.Context(), cut.ID)
					if w.balance(through, nil) != 0 {
						torn++
					}
				}

				if torn == 0 {
					t.Error("plain snapshots are consistent too, so this test shows nothing")
				}
				if failed, open := bank.failed.Load(), w.openCuts(); failed+int64(open) > 0 {
					t.Errorf("%d transfers have failed, and %d cuts are left", failed, open)
				}
			})
		})
	}
}

// dyingCoordinator is a txn.Cluster whose node dies when it is about to send a step of some kind.
type dyingCoordinator struct {
	txn.Cluster // nil, since a transfer sends no looks

	w          *world
	diesAt     txn.StepKind
	anchorRank int
	dead       bool
}

func (c *dyingCoordinator) PartitionOf(key []byte) partition.ID { return c.w.partitionOf(string(key)) }
func (c *dyingCoordinator) Now() (partition.Time, error)        { return c.w.node(1).ttlClock.now() }
func (c *dyingCoordinator) End(partition.OpID)                  {}

func (c *dyingCoordinator) Admit([][]byte, bool) (int, func(bool), error) {
	return c.anchorRank, func(bool) {}, nil
}

func (c *dyingCoordinator) Retry(_ partition.ID, _, outcome error) error { return outcome }

func (c *dyingCoordinator) Begin(home partition.ID) txn.Attempt {
	m := c.w.shared.latest()
	return txn.Attempt{ID: partition.OpID{Node: 9, Incarnation: 1, Counter: 1}, Cluster: m.Cluster, Home: home, Term: m.Rows[home].Term}
}

func (c *dyingCoordinator) Send(steps ...*txn.Step) {
	for _, s := range steps {
		if c.dead = c.dead || s.Kind == c.diesAt; c.dead {
			s.Err = partition.ErrUnknown
			continue
		}
		row := c.w.shared.latest().Rows[s.Partition]
		s.Term = row.Term
		if err := c.w.node(row.Primary).Execute(rpc.NewCaller(c.w.t.Context()), &rpc.Steps{Steps: []*txn.Step{s}}); err != nil {
			s.Err = err
		}
	}
}

// leaveIntents starts a transfer from account 0 to the accounts 1 to 6, whose coordinator dies.
func (w *world) leaveIntents(diesAt txn.StepKind, anchorRank int) {
	w.t.Helper()
	c := &dyingCoordinator{w: w, diesAt: diesAt, anchorRank: anchorRank}
	if _, err := txn.Execute(c, cutTransfer(0, 1, 2, 3, 4, 5, 6)); !c.dead {
		w.t.Fatalf("the transfer has ended early: %v", err)
	}
}

func TestConsistentCutWaitsForTransactionOfDeadCoordinator(t *testing.T) {
	for _, c := range []struct {
		diesAt                   txn.StepKind
		anchorRank, wantAccounts int
	}{{txn.Decide, 0, 1}, {txn.Resolve, 0, 7}, {txn.Decide, 3, 1}, {txn.Resolve, 3, 7}} {
		synctest.Test(t, func(t *testing.T) {
			w := threeNodesInMemory(t)
			defer w.close()
			w.write(1, cutTransfer(0).Operations[0].Op) // adds 0
			w.leaveIntents(c.diesAt, c.anchorRank)
			cut := w.openCut(2)
			values, err := w.readCut(2, cut, "")
			if err != nil || len(values) != c.wantAccounts || w.balance(2, cut) != 0 {
				t.Errorf("%+v: got %v, %v", c, values, err)
			}
		})
	}
}

func TestCutIsConsistentWhenNodeDiesWhileItOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		bank := w.startCutBank(1, 2)
		defer bank.stop()
		w.leaveIntents(txn.Resolve, 0) // they make the pause last

		var cut txn.Cut
		var err error
		var opening sync.WaitGroup
		opening.Go(func() { cut, err = w.node(1).OpenCut(t.Context(), txn.AllKeys) })
		w.wait(time.Second, "node 3 pauses", func() bool {
			cs := w.node(3).cuts
			cs.mu.Lock()
			defer cs.mu.Unlock()
			return cs.starting != nil && cs.starting.pauseEnd != 0
		})

		w.kill(3)
		if opening.Wait(); err != nil && strings.Contains(err.Error(), errCutCooldown.Error()) {
			cut, err = w.node(1).OpenCut(t.Context(), txn.AllKeys) // as a client does after a 503
		}
		if err != nil {
			t.Fatal(err)
		}

		if sum := w.balance(2, &cut); sum != 0 {
			t.Errorf("the sum is %d", sum)
		}
	})
}

func TestConsistentCutFailsIfTransactionPauseOrLeadershipHasEnded(t *testing.T) {
	for name, meanwhile := range map[string]func(*world){
		"pause has run out": func(w *world) { time.Sleep(maxPause) },
		"pause has run out, and is not swept yet": func(w *world) {
			cs := w.node(1).cuts
			cs.mu.Lock()
			cs.starting.since = time.Now().Add(time.Hour)
			cs.mu.Unlock()
			time.Sleep(maxPause)
		},
		"leases have ended": func(w *world) { w.isolate(1, true); time.Sleep(maxPause - time.Second) },
		"term has changed": func(w *world) {
			w.shared.place(spread(2, 3, 1))
			w.waitUntilPlaced(maxPause - time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := threeNodesInMemory(t)
				defer w.close()
				w.wait(time.Second, "node 1 pauses", func() bool { return w.stepCut(1, rpc.ReserveCut, rpc.PauseCut) == nil })

				meanwhile(w)
				if err := w.stepCut(1, rpc.OpenCut); err == nil || w.openCuts() > 0 {
					t.Errorf("got %v, and %d open cuts", err, w.openCuts())
				}
			})
		})
	}
}

func TestAbandonedConsistentCutOnlyDelaysTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodesInMemory(t)
		defer w.close()
		bank := w.startCutBank(1, 2, 3)
		defer bank.stop()
		for n := range id(3) {
			if err := w.stepCut(n+1, rpc.ReserveCut, rpc.PauseCut); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		before := bank.done.Load()
		for i := range cutAccounts {
			w.write(1, cutTransfer(i).Operations[0].Op) // adds 0
		}
		if done := bank.done.Load(); done != before {
			t.Errorf("%d transfers have passed the pause, or the writes have waited for its end", done-before)
		}
		w.wait(maxPause, "transfers resume", func() bool { return bank.done.Load() > before+20 })
		if failed := bank.failed.Load(); failed > 0 {
			t.Errorf("%d transfers have failed", failed)
		}
	})
}

func TestRepeatedCutsPauseTransactionsAtMostAQuarterOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodes(t, nil)
		defer w.close()
		const samples, interval = 600, 100 * time.Millisecond
		paused := 0
		for range samples {
			_ = w.stepCut(1, rpc.ReserveCut) // refused most of the time
			if w.stepCut(1, rpc.PauseCut) == nil {
				paused++
			}
			time.Sleep(interval)
		}
		if paused == 0 || paused > samples/4+5 {
			t.Errorf("paused in %d of %d samples", paused, samples)
		}
	})
}

//test:race
func TestConsistentSnapshotsCanBeOpenedConcurrentlyUpToLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodesInMemory(t)
		defer w.close()
		w.write(1, cutTransfer(0).Operations[0].Op) // adds 0

		cuts := make([]txn.Cut, maxCuts)
		var opening sync.WaitGroup
		for i := range cuts {
			opening.Go(func() {
				var err error
				if cuts[i], err = w.node(id(1+i%3)).OpenCut(t.Context(), txn.AllKeys); err != nil {
					t.Error(err)
				}
			})
		}
		opening.Wait()

		if _, err := w.node(1).OpenCut(t.Context(), txn.AllKeys); err == nil || !strings.Contains(err.Error(), errTooManyCuts.Error()) {
			t.Errorf("one more: got %v", err)
		}

		time.Sleep(cutEvictableAfter)
		for _, cut := range cuts[1:] {
			w.node(2).RenewCut(t.Context(), cut.ID)
		}
		w.openCut(1)
		w.expectLost(1, &cuts[0], lostIdle)
		for _, cut := range cuts[1:] {
			w.balance(1, &cut)
		}
	})
}

func TestCallersWithPrefixCannotTakeEveryCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodesInMemory(t)
		defer w.close()

		var cuts []txn.Cut
		open := func(scope txn.Scope) error {
			for _, cut := range cuts {
				w.node(2).RenewCut(t.Context(), cut.ID)
			}
			cut, err := w.node(1).OpenCut(t.Context(), scope)
			cuts = append(cuts, cut)
			return err
		}

		for range 4 {
			if err := open(txn.SomeKeys); err != nil {
				t.Fatal(err)
			}
		}
		if err := open(txn.SomeKeys); err == nil || !strings.Contains(err.Error(), errTooManyCuts.Error()) {
			t.Errorf("a fifth cut for a prefix: got %v", err)
		}
		for range 2 {
			if err := open(txn.AllKeys); err != nil {
				t.Errorf("the operator's cut: %v", err)
			}
		}
	})
}

func TestCutStaysOpenUntilIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, func(*Config) {})
		defer closeAll()
		h.do(t, partition.OpPut, "k", nil)
		cut, err := h.OpenCut(t.Context(), txn.AllKeys)
		if err != nil {
			t.Fatal(err)
		}
		read := func() error {
			return h.ReadCut(t.Context(), txn.View{Cut: cut.ID, Holder: 1}, 0, nil, unlimitedMemory, func(partition.Page) error { return nil })
		}
		time.Sleep(cutIdleTimeout - time.Second)
		h.RenewCut(t.Context(), cut.ID)
		time.Sleep(cutIdleTimeout - time.Second)
		if err := read(); err != nil {
			t.Errorf("renewed: %v", err)
		}
		time.Sleep(cutIdleTimeout + time.Second)
		if err := read(); !errors.Is(err, txn.ErrViewLost) {
			t.Errorf("abandoned: got %v", err)
		}
	})
}

//test:race
func TestConsistentCutIsUnchangedByLaterWritesAndRebalancing(t *testing.T) {
	for name, start := range map[string]func(testing.TB) *world{"disk": threeNodes, "memory": threeNodesInMemory} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := start(t)
				defer w.close()

				want := make(map[string]string)
				for i := range 40 { // some partitions have several pages, and some values are larger than one
					want[cutAccount(i)] = strings.Repeat("v", i*rpc.SnapshotPageBytes/32)
					w.put(1, cutAccount(i), want[cutAccount(i)])
				}
				w.put(1, "bank", "outside")
				w.put(1, "bank0", "outside")

				cut := w.openCut(1)
				w.put(1, cutAccount(1), "later")
				w.put(1, cutAccount(99), "later")
				w.del(1, cutAccount(2))
				w.shared.place(spread(2, 1))
				w.waitUntilPlaced(10 * time.Second)
				w.wait(time.Minute, "node 3 deletes its replicas", func() bool { return len(w.replicas(3)) == 0 })

				for through := range id(3) {
					if got, err := w.readCut(through+1, cut, "bank/"); err != nil || !maps.Equal(got, want) {
						t.Errorf("through node %d: got %d values, %v, which are not those of the cut", through+1, len(got), err)
					}
				}
			})
		})
	}
}

func TestReleasingConsistentCutWaitsForReadInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 300, partitions: 1, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()
		cuts, cut := n.node(1).cuts, n.openCut(1)

		served := make(chan error, 1)
		page := rpc.CutPage{Cut: cut.ID, MaxBytes: 1 << 20}
		go func() { served <- cuts.servePage(rpc.NewCaller(t.Context()), &page) }()
		synctest.Wait()
		if len(served) > 0 {
			t.Fatal("the page has not waited for the disk")
		}

		succeed(t, cuts.release(cut.ID))
		synctest.Wait()

		if len(served) == 0 {
			t.Error("the view was closed under its reader")
		}
		if err := <-served; err != nil || page.Lost != nil {
			t.Errorf("the page: got %v and the loss %q, want neither", err, page.Lost)
		}
	})
}

func TestConsistentCutIsLostWhenNodeCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		cut := w.openCut(1)
		disk := w.kill(3)
		w.shared.change(func(m *partition.Map) { m.Peers[2].State = partition.Down })
		w.expectLost(1, cut, "peer3 is down")
		w.shared.change(func(m *partition.Map) { m.Peers[2].State = partition.Active })
		w.start(3, disk, 2)
		w.expectLost(1, cut, "peer3 "+lostUnknown)
	})
}

//test:race
func TestCutIsClosedWhenSpaceIsLow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var low atomic.Bool
		w := twoNodes(t, func(cfg *Config) { cfg.HasSpareSpace = func() bool { return !low.Load() } })
		defer w.close()
		cut := w.openCut(2)
		low.Store(true)
		w.wait(time.Second, "the views are closed", func() bool { return w.openCuts() == 0 })
		w.expectLost(2, cut, lostForSpace)
		if _, err := w.node(2).OpenCut(t.Context(), txn.AllKeys); !errors.Is(err, partition.ErrNoSpace) {
			t.Errorf("a new cut: got %v", err)
		}
		low.Store(false)
		w.openCut(2)
	})
}

func TestErrorNamesNodeThatPreventsConsistentCut(t *testing.T) {
	for want, edit := range map[string]func(*partition.Map){
		"peer2 is still importing": func(m *partition.Map) { m.Peers[1].Importing = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := twoNodes(t, nil)
			defer w.close()
			version := w.shared.change(edit)
			w.wait(time.Second, "node 1 has the map", func() bool { return w.node(1).Map().Version >= version })
			if _, err := w.node(1).OpenCut(t.Context(), txn.AllKeys); !errors.Is(err, partition.ErrUnavailable) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}
