package storage_test

import (
	"errors"
	"flag"
	"io/fs"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

// What happens to a store when the power goes, or the disk fails, at any of its operations on the file
// system.

var runsFlag = flag.Int("histories", 8, "random histories in crash and fault tests; 2 at most with -short")

// histories runs f with random numbers from consecutive seeds, and says which.
func histories(t *testing.T, f func(t *testing.T, rng *rand.Rand)) {
	first, runs := harness.Seed(t), *runsFlag
	if testing.Short() && runs > 2 {
		runs = 2
	}
	for seed := first; seed < first+uint64(runs) && !t.Failed(); seed++ {
		f(t, rand.New(rand.NewPCG(seed, 0)))
		if t.Failed() {
			t.Logf("run again with -seed %d -histories 1", seed)
		}
	}
}

// past is what a store held, change by change.
type past struct {
	mu      sync.Mutex
	states  []string
	durable int // states before this one are superseded for good
}

// plan adds the state that a change leads to.
func (p *past) plan(state string) (index int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.states = append(p.states, state)
	return len(p.states) - 1
}

// keep says that the state of that index is durable.
func (p *past) keep(index int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.durable = index
}

// during calls crash and returns the states that it may leave: one from the last
// that was durable before the call to the last that was planned after it.
func (p *past) during(crash func()) []string {
	p.mu.Lock()
	durable := p.durable
	p.mu.Unlock()
	crash()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.states[durable:])
}

// run makes changes until one fails or n are made, and keeps p current.
func (p *past) run(w *workload, n int) error {
	p.plan(w.model.draw())
	index, durable := 0, true
	w.planned = func(d bool) { index, durable = p.plan(w.model.draw()), d }
	for range n {
		if err := w.step(); err != nil {
			return err
		}
		if durable {
			p.keep(index)
		}
	}
	return nil
}

// changes opens a store, makes random changes, opens it again, which makes a table of its log, and makes
// more. failed is called with a store that refused a change.
func changes(t *testing.T, o storage.Options, rng *rand.Rand, p *past, failed func(*storage.Store, error)) error {
	var w *workload
	o.PieceBytes = 1 << 10 // half of the values are larger
	for range 2 {
		s, err := storage.Open(o)
		if err != nil {
			return err
		}
		if w == nil {
			w = newWorkload(t, s, 2<<10, rng.IntN)
		}
		w.use(s)
		if err = p.run(w, 30); err != nil {
			failed(s, err)
		}
		if err = errors.Join(err, s.Close()); err != nil {
			return err
		}
	}
	return nil
}

// recovered opens what a crash left, twice, and compares it with what is allowed.
func recovered(t *testing.T, fs vfs.FS, possible []string) {
	t.Helper()
	var first string
	for again := range 2 {
		s, err := storage.Open(options(fs))
		if errors.Is(err, storage.ErrUnfinished) && len(possible) == 1 {
			return // within the first Open
		}
		if err != nil {
			t.Fatal(err)
		}
		got := draw(t, s)
		closeStore(t, s)
		if again == 0 {
			first = got
		}
		if !slices.Contains(possible, got) || got != first {
			t.Fatalf("opened %d times after a crash, the store holds\n%s\nwant one of %d states; the first is\n%s",
				again+1, got, len(possible), possible[0])
		}
	}
}

// Whenever the power goes, every change that was reported done is there, and the one under way is there whole
// or not at all.
func TestACrashLosesNothingThatWasCommitted(t *testing.T) {
	histories(t, func(t *testing.T, rng *rand.Rand) {
		type crash struct {
			fs       vfs.FS   // what the disk has then
			possible []string // what that may mean
		}
		mem := crashable(t)
		var p past
		p.plan("") // before anything was written
		var mu sync.Mutex
		var crashes []crash
		hook := rand.New(rand.NewPCG(rng.Uint64(), 1))
		before := errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			var c crash
			c.possible = p.during(func() {
				unsynced := hook.IntN(2) * hook.IntN(101) // percent that reaches the disk all the same
				c.fs = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: unsynced, RNG: hook})
			})
			crashes = append(crashes, c)
			return nil
		})
		err := changes(t, options(errorfs.Wrap(mem, before)), rng, &p, func(*storage.Store, error) {})
		if err != nil || len(crashes) < 100 {
			t.Fatalf("%d crashes, %v", len(crashes), err)
		}
		for _, c := range crashes {
			recovered(t, c.fs, c.possible)
		}
	})
}

// faults fails changes of a file system.
type faults struct {
	writes  atomic.Int64 // that came through
	fail    func(n int64, op errorfs.Op) bool
	err     error
	injured atomic.Bool // one has failed
}

func (f *faults) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
		return nil
	}
	if n := f.writes.Add(1); f.fail != nil && f.fail(n, op) {
		f.injured.Store(true)
		return &fs.PathError{Op: "inject", Path: op.Path, Err: f.err}
	}
	return nil
}

func (f *faults) String() string { return "faults" }

// Whichever write or fsync fails, once or from then on: a change that was reported done is there when the
// disk works again, and the others are there whole or not at all. A store that reported an error does nothing
// any more.
func TestAFailedWriteIsNeverASilentLoss(t *testing.T) {
	outcomes := map[string]int{}
	histories(t, func(t *testing.T, rng *rand.Rand) {
		seed := rng.Uint64()
		for at := 1 + int64(rng.IntN(3)); !t.Failed(); at += 3 {
			reached, outcome := failAt(t, at, rng, rand.New(rand.NewPCG(seed, 0)))
			if !reached {
				break
			}
			outcomes[outcome]++
		}
	})
	if t.Log(outcomes); outcomes["refused"] == 0 || outcomes["not opened"] == 0 {
		t.Error("want some of each")
	}
}

// failAt has an operation fail; reached: there is such an operation.
func failAt(t *testing.T, at int64, rng, history *rand.Rand) (reached bool, outcome string) {
	t.Helper()
	mem, forEver := crashable(t), rng.IntN(2) == 0
	f := &faults{err: syscall.EIO, fail: func(n int64, _ errorfs.Op) bool { return n == at || forEver && n > at }}
	if rng.IntN(2) == 0 {
		f.err = syscall.ENOSPC
	}
	var fatal []error
	o := options(errorfs.Wrap(mem, f))
	o.Fatal = func(err error) { fatal = append(fatal, err) }
	var p past
	p.plan("")
	outcome = "nothing noticed"
	err := changes(t, o, history, &p, func(s *storage.Store, err error) {
		outcome = "refused"
		refusesAll(t, s, err, fatal)
	})
	if err != nil && outcome != "refused" {
		outcome = "not opened" // or not closed
	}
	if err != nil && !f.injured.Load() {
		t.Fatalf("failed without a reason: %v", err)
	}
	killed := p.during(func() {})
	recovered(t, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}), killed)
	return f.injured.Load(), outcome
}

// refusesAll checks that a store is closed to use after err.
func refusesAll(t *testing.T, s *storage.Store, err error, fatal []error) {
	t.Helper()
	if len(fatal) != 1 || !errors.Is(fatal[0], storage.ErrFailed) {
		t.Fatalf("fatal was told %v", fatal)
	}
	v := s.View(1)
	defer v.Close()
	_, _, _, get := s.Get(1, []byte("a"), math.MaxInt)
	_, create := s.Create(0, 99)
	_, copies := s.Replicas(0)
	_, _, meta := s.Meta("a")
	_, position := v.Position(1)
	all := []error{
		err, get, create, copies, meta, position,
		s.SetMeta(map[string][]byte{"a": nil}),
		s.NewBatch().Commit(),
		s.Keys(1, nil, func([]byte, partition.Record) bool { return true }),
		v.Log(1, 0, func(partition.LogRecord) bool { return true }),
	}
	if i := slices.IndexFunc(all, func(err error) bool { return !errors.Is(err, storage.ErrFailed) }); i >= 0 {
		t.Fatalf("call %d after a failure: %v, want %v", i, all[i], storage.ErrFailed)
	}
}

func TestAfterAFailureNothingIsWritten(t *testing.T) {
	mem := vfs.NewCrashableMem()
	var broken atomic.Bool
	f := &faults{err: syscall.EIO, fail: func(_ int64, op errorfs.Op) bool {
		return op.Kind == errorfs.OpFileSyncData && strings.HasSuffix(op.Path, ".log") && broken.CompareAndSwap(true, false)
	}}
	s, err := storage.Open(options(errorfs.Wrap(mem, f)))
	if err != nil {
		t.Fatal(err)
	}
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "safe", "v"), 0) })
	broken.Store(true)
	b := s.NewBatch()
	b.Append(slot, put(1, 2, "lost", "v"), 0)
	err = b.Commit()
	if !errors.Is(err, storage.ErrFailed) || !errors.Is(err, syscall.EIO) {
		t.Errorf("commit with a failed fsync: %v, want %v and why", err, storage.ErrFailed)
	}
	if broken.Load() {
		t.Fatal("no fsync was made to fail")
	}
	writes := f.writes.Load()
	refusesAll(t, s, err, []error{err})
	if err := s.Close(); !errors.Is(err, storage.ErrFailed) {
		t.Errorf("close: %v", err)
	}
	if now := f.writes.Load(); now != writes {
		t.Errorf("%d writes after the failure", now-writes)
	}
}
