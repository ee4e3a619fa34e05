package storage_test

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestScrubTreatsMediaErrorsAsCorruption(t *testing.T) {
	for errno, isCorruption := range map[syscall.Errno]bool{syscall.ENODATA: true, syscall.EILSEQ: true, syscall.ENOMEM: false} {
		synctest.Test(t, func(t *testing.T) {
			fs := sixReplicas(t, 1)
			table, _ := findValue(t, fs, valueIn(1, 1))
			var isBad atomic.Bool
			s := open(t, errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if isBad.Load() && op.Kind == errorfs.OpFileReadAt && op.Offset == 0 && strings.HasSuffix(op.Path, table) {
					return errno
				}
				return nil
			})))
			synctest.Wait()
			isBad.Store(true)

			err := s.Scrub(unpaced)

			if damaged := repair(t, s); (err == nil) != isCorruption || (len(damaged) == 1) != isCorruption {
				t.Errorf("%v: got the damaged slots %v, and %v", errno, damaged, err)
			}
		})
	}
}
