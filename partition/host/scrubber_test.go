package host

import (
	"context"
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

func TestScrubRestsForADayUnlessItHasMissedAFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lacksDescriptors atomic.Bool
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if lacksDescriptors.Load() && op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".log") {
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
