package host

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// pair starts two nodes in memory with one partition, whose primary is node 1. The key k has the value "old".
// The caller closes it.
func pair(t *testing.T, edit func(*Config)) *world {
	t.Helper()
	w := &world{t: t, shared: newSharedMap(1, 2, 1, 2), net: newNetwork(7), nodes: make(map[id]*node), edit: edit}
	w.start(1, nil, 1)
	w.start(2, nil, 1)
	w.shared.place(spread(1, 2))
	w.waitUntilPlaced(10 * time.Second)
	w.put(1, "k", "old")
	w.expect(1, "k", "old")
	return w
}

// writeCutOff cuts the primary off, and has it store a new value for k, which cannot be committed. The channel gets
// the primary's own answer, which no router has looked at.
func (w *world) writeCutOff(ctx context.Context) <-chan error {
	w.isolate(1, true)
	n, answer := w.node(1), make(chan error, 1)
	go func() {
		answer <- n.Execute(rpc.NewCaller(ctx), &rpc.Write{Op: partition.Op{
			Kind: partition.OpPut, Key: []byte("k"), Value: []byte("new"),
			ID: partition.OpID{Node: 2, Incarnation: 1, Counter: 1}, Attempt: 1, Term: n.Map().Table[0].Term,
		}})
	}()
	synctest.Wait()
	return answer
}

// The follower may have the entry, and commit it when it takes over.
func TestAWriteThatIsGivenUpIsUnknown(t *testing.T) {
	for name, giveUp := range map[string]func(w *world, cancel func()){
		"the time is up":     func(*world, func()) {},
		"the client is gone": func(_ *world, cancel func()) { cancel() },
		"the node stops":     func(w *world, _ func()) { w.stop(w.node(1)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := pair(t, func(c *Config) { c.Timeout = 500 * time.Millisecond }) // before the primary steps down
				defer w.close()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				answer := w.writeCutOff(ctx)
				giveUp(w, cancel)
				wantOnly(t, <-answer, partition.ErrUnknown)
			})
		})
	}
}

// readsAtOnce reports whether the primary answers another node's read of k on the connection's goroutine.
func (w *world) readsAtOnce() bool {
	question := slices.Concat(rpc.EncodeRequest(&rpc.Read{Key: []byte("k"), MaxBytes: 100}))
	_, taken := w.node(1).ServeAtOnce(context.Background(), question, nil)
	return taken
}

func TestAReadAtOnceIsCheckedLikeAnyOther(t *testing.T) {
	for name, spoil := range map[string]func(w *world){
		"with an open write": func(w *world) { w.writeCutOff(context.Background()) },
		"without a lease":    func(w *world) { w.isolate(1, true); time.Sleep(1300 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := pair(t, nil)
				defer w.close()
				if !w.readsAtOnce() {
					t.Fatal("no read is answered at once")
				}
				if spoil(w); w.readsAtOnce() {
					t.Error("the read is answered")
				}
			})
		})
	}
}

// After a pause of the machine, a read may come before the next tick or message.
func TestTheFirstReadAfterAPauseNoticesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64 // what only the time of day has counted
		w := pair(t, func(c *Config) {
			c.RawWallClock = func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }
		})
		defer w.close()
		w.isolate(1, true)
		synctest.Wait()
		paused.Store(int64(5 * time.Second))
		q := &rpc.Read{Key: []byte("k"), MaxBytes: 100}
		wantOnly(t, w.node(1).Execute(rpc.NewCaller(t.Context()), q), partition.ErrUnavailable)
		q.Result.Close()
	})
}

// A failover may undo a write that is not committed.
func TestABackupHasNoUncommittedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := pair(t, nil)
		defer w.close()
		back := func() (*rpc.SnapshotPage, error) {
			q := &rpc.SnapshotPage{MaxBytes: 1 << 10}
			return q, w.node(1).Execute(rpc.NewCaller(t.Context()), q)
		}
		if q, err := back(); err != nil || len(q.Items) != 1 {
			t.Fatalf("before the write: got %+v, %v", q.Items, err)
		}
		w.writeCutOff(t.Context())
		q, err := back()
		if wantOnly(t, err, partition.ErrUnavailable); len(q.Items) > 0 {
			t.Errorf("the backup has %q", q.Items[0].Record.Value)
		}
	})
}
