package host

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// countImports rescues the host's only replica with a new rescuer, which is stopped after limit imports.
func countImports(h *Host, primaryLog partition.Position, limit int) int {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var sent atomic.Int64
	r := &rescuer{replicas: h.replicas, ttlNow: h.ttlClock.now, logger: h.cfg.Logger}
	r.write = func(context.Context, partition.Op) (_ partition.Outcome, _ partition.Info, err error) {
		if sent.Add(1) > int64(limit) {
			stop()
			err = ctx.Err()
		}
		return partition.Outcome{}, partition.Info{}, err
	}

	_ = r.rescue(ctx, &replica.Job{Snapshot: true, PrimaryLog: &primaryLog}) // the count tells
	return int(r.keys.Load())
}

// A second import would bring back a key that a client has deleted since the first.
func TestLostWritesAreNotImportedAgainAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 2*rescueBatch + 10
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		defer w.close()
		w.put(1, "key0", "old")
		image := w.node(1).position(t)
		for i := range keys {
			w.put(1, fmt.Sprint("key", i), "new")
		}
		writtenIn := func(term partition.Term) partition.Position {
			log := image
			log.Extend(&partition.LogRecord{ID: partition.EntryID{Term: term, Seq: image.Last.Seq + 1}})
			return log
		}

		incarnation := partition.Incarnation(1)
		expect := func(what string, primaryLog partition.Position, limit, want int) {
			t.Helper()
			incarnation++
			w.start(1, w.kill(1), incarnation)
			w.expect(1, "key0", "new")
			got := countImports(w.node(1).Host, primaryLog, limit)
			if got != want {
				t.Errorf("%s: %d imports, want %d", what, got, want)
			}
		}

		expect("interrupted", writtenIn(100), rescueBatch+1, rescueBatch+1)
		expect("resumed", writtenIn(100), keys, keys-rescueBatch)
		expect("finished", writtenIn(100), keys, 0)
		expect("the image is put back again", image, keys, keys)
		expect("and again, with a new write", writtenIn(200), keys, keys)
		w.put(1, "key1", "newer")
		expect("the replica has changed", writtenIn(200), keys, keys)
	})
}
