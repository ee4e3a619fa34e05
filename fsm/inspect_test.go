package fsm

import (
	"fmt"
	"path/filepath"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestInspectReturnsLastMap(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		t.Run(fmt.Sprintf("snapshot %v", snapshot), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				r := c.start(1, func(cfg *Config) { withBootstrap(cfg); cfg.Dir = filepath.Join(t.TempDir(), "raft") })
				if err := r.Up(c.ctx(time.Second)); err != nil {
					t.Fatal(err)
				}
				c.join(r, 2)
				c.settle()
				if snapshot {
					c.eventually(time.Second, "a snapshot", func() bool { return r.raft.Snapshot() == nil })
				}

				want, last := r.Map(), r.raft.LastIndex()
				check := func(when string) {
					got, err := r.Inspect()
					if err != nil || got.Index < last || got.Term == 0 || !reflect.DeepEqual(got.Map, want) {
						t.Errorf("%s: got %+v, %v; want %+v, index %d", when, got, err, want, last)
					}
				}

				check("while the node runs")
				c.stop(1)
				check("after that")
			})
		})
	}
}

// A read of a closed store counts as a disk failure, and is fatal. A map with many partitions takes long enough to read
// that Close overlaps it.
func TestInspectSurvivesConcurrentClose(t *testing.T) {
	c := newCluster(t)
	settings := testSettings
	settings.Partitions = partition.MaxPartitions
	r := c.start(1, func(cfg *Config) { cfg.Bootstrap, cfg.Dir = &settings, t.TempDir() })
	if err := r.Up(c.ctx(time.Minute)); err != nil {
		t.Fatal(err)
	}
	start, done := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(done) // also if the failed store exits this goroutine
		close(start)
		_, err := r.Inspect()
		done <- err
	}()
	<-start
	c.stop(1)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}
