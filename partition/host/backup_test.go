package host

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func anyMemory(int) (release func(), err error) { return func() {}, nil }

// atLevel is alone with a feature level.
type atLevel struct {
	alone
	level partition.Level
}

func (a atLevel) Map() *partition.Map {
	m := a.alone.Map()
	m.Level = a.level
	return m
}

func TestABackupOfAPrefixReadsNoOtherKeys(t *testing.T) {
	for _, c := range []struct {
		level    partition.Level
		readsAll bool
	}{{3, true}, {4, false}} {
		synctest.Test(t, func(t *testing.T) {
			h, closeAll := openTest(t, func(cfg *Config) { cfg.Cluster = atLevel{level: c.level} })
			defer closeAll()
			large := make([]byte, 2*rpc.SnapshotPageBytes)
			for _, key := range []string{"a", "b", "b/", "b/1", "b/\xff", "b0", "c"} {
				h.do(t, partition.OpPut, key, large)
			}
			var keys []string
			err := h.SnapshotOf(t.Context(), 0, []byte("b/"), anyMemory, func(page partition.Page) error {
				for _, item := range page.Items {
					keys = append(keys, string(item.Key))
				}
				return nil
			})
			if got := strings.Join(keys, " "); err != nil || got != "b/ b/1 b/\xff" {
				t.Errorf("level %d: got %q, %v", c.level, got, err)
			}
			h.pacer.mu.Lock()
			defer h.pacer.mu.Unlock()
			if values := h.pacer.charged / len(large); values > 3 != c.readsAll {
				t.Errorf("level %d: %d values were read for 3", c.level, values)
			}
		})
	}
}

// The store cannot free space while a view is open.
func TestAReaderThatTricklesDoesNotKeepItsView(t *testing.T) {
	const pieces = 40
	for _, c := range []struct {
		pause time.Duration // after each piece
		want  error
	}{{viewGrace / pieces, nil}, {viewIdle - time.Second, partition.ErrUnavailable}} {
		t.Run(fmt.Sprint(c.pause), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, closeAll := filled(t, pieces, 0)
				defer closeAll()
				err := h.Snapshot(t.Context(), 0, anyMemory, func(partition.Page) error { time.Sleep(c.pause); return nil })
				if !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}
