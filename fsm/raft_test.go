package fsm

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// A node that bootstraps a cluster, or restarts alone, must not wait for an election timeout.
func TestStandaloneNodeStartsWithoutTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		dir := t.TempDir()
		for i := range 3 {
			start := time.Now()
			r := c.start(1, func(cfg *Config) { withBootstrap(cfg); cfg.Dir = dir })
			if err := r.Up(c.ctx(time.Minute)); err != nil {
				t.Fatal(err)
			}
			if d := time.Since(start); d > 10*time.Millisecond {
				t.Fatalf("start %d took %v", i, d)
			}
			if m := r.Map(); m.Version != partition.RingVersion(1+i) || m.Peers[0].Incarnation != partition.Incarnation(1+i) {
				t.Fatalf("start %d: version %d, %+v", i, m.Version, m.Peers)
			}
			c.stop(1)
		}
	})
}

func TestClusterRestartLosesNothing(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		t.Run(fmt.Sprintf("snapshot %v", snapshot), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				c.settle()
				c.requireConverged()
				if snapshot {
					for _, r := range c.up {
						if err := r.raft.Snapshot(); err != nil {
							t.Fatal(err)
						}
					}
				}

				before := c.up[2].Map()
				c.restart(3)
				c.requireConverged()

				after := c.up[2].Map()
				if after.Version < before.Version+3 || len(after.Peers) != 3 {
					t.Fatalf("version %d after %d, %+v", after.Version, before.Version, after.Peers)
				}
				for _, p := range after.Peers {
					if p.Incarnation != 2 || p.Address != fmt.Sprintf("host%d:2", p.ID) || p.State != partition.Active {
						t.Errorf("%+v", p)
					}
				}

				for i, row := range after.Rows {
					prev := before.Rows[i]
					up, _ := after.Peer(row.Primary)
					if row.Primary != prev.Primary || fmt.Sprint(row.InSync) != fmt.Sprint(prev.InSync) || partition.RingVersion(row.Term) != up.UpAt {
						t.Fatalf("partition %d: %+v was %+v", i, row, prev)
					}
				}

				c.restart(3)
				c.requireConverged()
			})
		})
	}
}

func TestNodeStartingWithStaleIncarnationIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.restart(1)
		c.stop(1)
		cfg := c.cfgs[1]
		cfg.Incarnation = 0 // start raises it to 1, which is stale
		c.cfgs[1] = cfg
		if err := c.start(1, nil).Up(c.ctx(10 * time.Second)); !errors.Is(err, ErrStale) {
			t.Fatalf("got %v", err)
		}
	})
}

func TestStoreWriteErrorIsFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		fatal := make(chan error, 1)
		r := c.start(1, func(cfg *Config) {
			withBootstrap(cfg)
			cfg.Dir = t.TempDir()
			cfg.Fatal = func(err error) { fatal <- err }
		})
		if err := r.Up(c.ctx(time.Second)); err != nil {
			t.Fatal(err)
		}
		// Closing the store under Raft simulates a disk failure.
		if err := r.store.Close(); err != nil {
			t.Fatal(err)
		}
		if err := r.Propose(c.ctx(heartbeatTimeout/2), &Departing{5}); !errors.Is(err, partition.ErrUnknown) {
			t.Errorf("the proposal: %v", err)
		}
		select {
		case err := <-fatal:
			t.Logf("fatal error: %v", err)
		default:
			t.Fatal("Fatal was not called")
		}
	})
}
