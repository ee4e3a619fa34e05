package host

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

func TestScrubRunsDailyAndRetriesSoonerAfterError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lacksDescriptors atomic.Bool
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if lacksDescriptors.Load() && op.Kind == errorfs.OpOpen && strings.Contains(op.Path, "MANIFEST") {
				return syscall.EMFILE
			}
			return nil
		}))
		logger := slog.New(slog.DiscardHandler)
		store, err := storage.Open(storage.Options{Dir: "data", FS: disk, Logger: logger})
		harness.Must(t, err)
		defer store.Close()

		start := time.Now()
		var passes []time.Duration
		beginPass := func() error {
			passes = append(passes, time.Since(start).Truncate(time.Minute))
			lacksDescriptors.Store(len(passes) > 1)
			return nil
		}
		s := &scrubber{store: store, verifyRaft: beginPass, pacer: newPacer(0), logger: logger}
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Hour+time.Minute)
		defer cancel()

		s.run(ctx)

		if want := []time.Duration{0, 24 * time.Hour, 25 * time.Hour}; !slices.Equal(passes, want) {
			t.Errorf("passes began after %v, want %v", passes, want)
		}
		if ended := s.endedAt.Load(); ended == nil || ended.Sub(start) > time.Minute {
			t.Errorf("the last whole pass has ended at %v, want the first", ended)
		}
	})
}

func TestScrubIsSlowButReads100GBWithinAWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const values, valueBytes, week = 2000, 3 << 10, 7 * 24 * time.Hour
		logger := slog.New(slog.DiscardHandler)
		options := storage.Options{Dir: "data", FS: vfs.NewMem(), Logger: logger}
		store, err := storage.Open(options)
		harness.Must(t, err)
		meta := make(map[string][]byte)
		for i := range values {
			meta[tableKey(i)] = []byte(incompressibleValue(i))
		}
		harness.Must(t, errors.Join(store.SetMeta(meta), store.Close()))
		store, err = storage.Open(options)
		harness.Must(t, err)
		defer store.Close()

		s := &scrubber{store: store, verifyRaft: func() error { return nil }, pacer: newPacer(0), logger: logger}
		start := time.Now()
		harness.Must(t, s.runPass(t.Context()))

		if rate := values * valueBytes / time.Since(start).Seconds(); rate > 2*scrubRate || rate*week.Seconds() < 100e9 {
			t.Errorf("the scrub reads %.0f bytes a second", rate)
		}
	})
}

func TestRaftFileIsReportedCorruptOnlyWhileErrorsPersist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scrubber{logger: slog.New(slog.DiscardHandler)}
		for _, length := range []time.Duration{3 * time.Second, time.Hour, 0} {
			start := time.Now()
			s.verifyRaft = func() error {
				if time.Since(start) < length {
					return syscall.EIO
				}
				return nil
			}

			s.scrubRaft(t.Context())

			if isDamaged := s.raftCorruption.Load() != nil; isDamaged != (length == time.Hour) {
				t.Errorf("errors for %v count as damage: %t", length, isDamaged)
			}
		}
	})
}
