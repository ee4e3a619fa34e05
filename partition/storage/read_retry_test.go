package storage_test

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
)

// openWithReadErrors opens a store with tables, whose reads then fail for a while.
func openWithReadErrors(t *testing.T, length time.Duration) *storage.Store {
	var isFailing atomic.Bool
	s := open(t, errorfs.Wrap(sixReplicas(t, 1), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if isFailing.Load() && op.Kind == errorfs.OpFileReadAt {
			return syscall.EIO
		}
		return nil
	})))
	appendToAll(t, s, 1)
	synctest.Wait()

	isFailing.Store(true)
	time.AfterFunc(length, func() { isFailing.Store(false) })
	return s
}

func TestTransientReadErrorsAreNotCorruption(t *testing.T) {
	for reader, c := range map[string]struct {
		length time.Duration
		read   func(*testing.T, *storage.Store) error
	}{
		"a client":     {4 * time.Second, func(_ *testing.T, s *storage.Store) error { return readKey(s, 3, 6) }},
		"a compaction": {4 * time.Second, func(t *testing.T, s *storage.Store) error { return s.CompactAll(t.Context()) }},
		"the scrub":    {25 * time.Second, func(_ *testing.T, s *storage.Store) error { return s.Scrub(unpaced) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := openWithReadErrors(t, c.length)
			start := time.Now()

			err := c.read(t, s)

			if d := s.Corruption(); err != nil || d != (storage.Corruption{}) || time.Since(start) < c.length {
				t.Errorf("%s gets %v after %v, and the damage is %+v", reader, err, time.Since(start), d)
			}
		})
	}
}

func TestPersistentReadErrorsAreCorruptionUntilScrubSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const length = 5 * time.Minute
		s := openWithReadErrors(t, length)
		must(t, s.Scrub(unpaced))

		start := time.Now()
		if err := readKey(s, 3, 6); !errors.Is(err, storage.ErrCorrupt) || time.Since(start) > 0 {
			t.Errorf("a read of known damage gets %v after %v", err, time.Since(start))
		}
		_, _ = s.Repair(t.Context()) // it may be unable to read the catalog
		expectStoreCorrupt(t, s.Corruption().Err)

		time.Sleep(length)
		must(t, s.Scrub(unpaced))

		if damaged := repair(t, s); len(damaged) > 0 || s.Corruption().Err != nil {
			t.Errorf("the slots %v are still damaged: %v", damaged, s.Corruption().Err)
		}
	})
}

func TestReadRetriesDoNotDelayScrubCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openWithReadErrors(t, time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()

		err := s.Scrub(func(int) error { return ctx.Err() })

		if d := s.Corruption(); !errors.Is(err, context.DeadlineExceeded) || d.Files > 0 || time.Since(start) > 2*time.Second {
			t.Errorf("got %v after %v, and the damage is %+v", err, time.Since(start), d)
		}
	})
}
