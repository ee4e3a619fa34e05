package storage_test

import (
	"errors"
	"io/fs"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// faultInjector is an errorfs.Injector that fails the writes that fail selects.
type faultInjector struct {
	writes   atomic.Int64 // attempted so far
	fail     func(n int64, op errorfs.Op) bool
	err      error
	injected atomic.Bool // at least one write has failed
}

func (f *faultInjector) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
		return nil
	}
	if n := f.writes.Add(1); f.fail != nil && f.fail(n, op) {
		f.injected.Store(true)
		return &fs.PathError{Op: "inject", Path: op.Path, Err: f.err}
	}
	return nil
}

func (f *faultInjector) String() string { return "faults" }

// Whichever write or fsync fails, once or permanently, every acknowledged change is there when the disk works again,
// and the others are atomic. A store that has reported an error refuses all further calls.
func TestFailedWriteNeverLosesDataSilently(t *testing.T) {
	outcomes := map[string]int{}
	forEachSeed(t, func(t *testing.T, rng *rand.Rand) {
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

// failAt runs a workload in which write number at fails. reached reports whether there were that many writes.
func failAt(t *testing.T, at int64, rng, history *rand.Rand) (reached bool, outcome string) {
	t.Helper()
	mem, permanent := crashableFS(t), rng.IntN(2) == 0
	f := &faultInjector{err: syscall.EIO, fail: func(n int64, _ errorfs.Op) bool { return n == at || permanent && n > at }}
	if rng.IntN(2) == 0 {
		f.err = syscall.ENOSPC
	}
	var fatal []error
	o := options(errorfs.Wrap(mem, f))
	o.Fatal = func(err error) { fatal = append(fatal, err) }
	var p stateLog
	p.plan("")
	outcome = "nothing noticed"
	err := runWorkload(t, o, history, &p, func(s *storage.Store, err error) {
		outcome = "refused"
		checkFailStopped(t, s, err, fatal)
	})
	if err != nil && outcome != "refused" {
		outcome = "not opened" // or not closed
	}
	if err != nil && !f.injected.Load() {
		t.Fatalf("failed without a reason: %v", err)
	}
	killed := p.possibleStates(func() {})
	checkRecovery(t, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}), killed)
	return f.injected.Load(), outcome
}

// checkFailStopped checks that Fatal was called once, and that err and all further calls are ErrFailed.
func checkFailStopped(t *testing.T, s *storage.Store, err error, fatal []error) {
	t.Helper()
	if len(fatal) != 1 || !errors.Is(fatal[0], storage.ErrFailed) {
		t.Fatalf("Fatal was called with %v", fatal)
	}
	v := s.View(1)
	defer v.Close()
	_, _, _, get := s.Get(1, []byte("a"), math.MaxInt)
	_, create := s.Create(0, 99)
	_, replicas := s.Replicas(0)
	_, _, meta := s.Meta("a")
	_, position := v.Position(1)
	all := []error{
		err, get, create, replicas, meta, position,
		s.SetMeta(map[string][]byte{"a": nil}),
		s.NewBatch().Commit(),
		s.Keys(1, nil, func([]byte, partition.Record) bool { return true }),
		v.Log(1, 0, func(partition.LogRecord) bool { return true }),
	}
	if i := slices.IndexFunc(all, func(err error) bool { return !errors.Is(err, storage.ErrFailed) }); i >= 0 {
		t.Fatalf("call %d after a failure: %v, want %v", i, all[i], storage.ErrFailed)
	}
}

func TestFailedStoreWritesNothing(t *testing.T) {
	mem := vfs.NewCrashableMem()
	var broken atomic.Bool
	f := &faultInjector{err: syscall.EIO, fail: func(_ int64, op errorfs.Op) bool {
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
	checkFailStopped(t, s, err, []error{err})
	if err := s.Close(); !errors.Is(err, storage.ErrFailed) {
		t.Errorf("close: %v", err)
	}
	if now := f.writes.Load(); now != writes {
		t.Errorf("%d writes after the failure", now-writes)
	}
}
