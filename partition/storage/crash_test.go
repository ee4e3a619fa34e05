package storage_test

import (
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/tests/soak"
)

var historiesFlag = flag.Int("histories", soak.Size(2, 8), "random histories in crash and fault tests")

// forEachSeed runs f with consecutive seeds, and logs the one that fails.
func forEachSeed(t *testing.T, f func(t *testing.T, rng *rand.Rand)) {
	first, runs := soak.Seed(t), *historiesFlag
	for seed := first; seed < first+uint64(runs) && !t.Failed(); seed++ {
		f(t, rand.New(rand.NewPCG(seed, 0)))
		if t.Failed() {
			t.Logf("run again with -seed %d -histories 1", seed)
		}
	}
}

// stateLog records the expected state of a store after each change.
type stateLog struct {
	mu      sync.Mutex
	states  []string
	durable int // index of the last durable state; a crash must not go back further
}

// plan adds the state that the next change leads to.
func (p *stateLog) plan(state string) (index int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.states = append(p.states, state)
	return len(p.states) - 1
}

func (p *stateLog) markDurable(index int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.durable = index
}

// possibleStates calls crash and returns the states that it may leave: from the last that was durable before the call
// to the last that was planned when it returned.
func (p *stateLog) possibleStates(crash func()) []string {
	p.mu.Lock()
	durable := p.durable
	p.mu.Unlock()
	crash()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.states[durable:])
}

// run makes n changes, or fewer if one fails, and records their states.
func (p *stateLog) run(w *workload, n int) error {
	p.plan(w.model.dump())
	index, durable := 0, true
	w.planned = func(d bool) { index, durable = p.plan(w.model.dump()), d }
	for range n {
		if err := w.step(); err != nil {
			return err
		}
		if durable {
			p.markDurable(index)
		}
	}
	return nil
}

// runWorkload opens a store, makes random changes, reopens it, which replays the WAL into a table, and makes more.
// onError is called if a change fails.
func runWorkload(t *testing.T, o storage.Options, rng *rand.Rand, p *stateLog, onError func(*storage.Store, error)) error {
	var w *workload
	o.SegmentBytes = 1 << 10 // half of the values are larger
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
			onError(s, err)
		}
		if err = errors.Join(err, s.Close()); err != nil {
			return err
		}
	}
	return nil
}

// checkRecovery opens a crashed store twice. Both times it must be in the same one of the possible states.
func checkRecovery(t *testing.T, fs vfs.FS, possible []string) {
	t.Helper()
	var first string
	for again := range 2 {
		s, err := storage.Open(options(storagetest.ShortWALs(fs)))
		if errors.Is(err, storage.ErrUnfinished) && len(possible) == 1 {
			return // crashed during the first Open
		}
		if err != nil {
			t.Fatal(err)
		}
		got := dumpStore(t, s)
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

// Power is lost before each write to the file system in turn. Every acknowledged change survives, and the one in
// flight is atomic.
func TestCrashLosesNoCommittedBatch(t *testing.T) {
	forEachSeed(t, func(t *testing.T, rng *rand.Rand) {
		type crash struct {
			fs       vfs.FS   // the disk after the crash
			possible []string // the states that it may hold
		}
		mem := crashableFS(t)
		var p stateLog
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
			c.possible = p.possibleStates(func() {
				unsynced := hook.IntN(2) * hook.IntN(101) // percentage of unsynced data that survives
				c.fs = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: unsynced, RNG: hook})
			})
			crashes = append(crashes, c)
			return nil
		})

		err := runWorkload(t, options(errorfs.Wrap(storagetest.Cloneable(mem), before)), rng, &p, func(*storage.Store, error) {})
		if err != nil || len(crashes) < 100 {
			t.Fatalf("%d crashes, %v", len(crashes), err)
		}

		for _, c := range crashes {
			checkRecovery(t, c.fs, c.possible)
		}
	})
}
