package host

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// broadcastTime is long enough for all primaries to broadcast their commit sequences.
const broadcastTime = 500 * time.Millisecond

// countedLooks counts the rounds of an optimistic read.
type countedLooks struct {
	txn.Cluster
	before func() // called once the known commits are sampled; may be nil
	rounds int
}

func (c *countedLooks) ReadOptimistically(looks []txn.OptimisticRead) {
	if c.rounds++; c.rounds == 1 && c.before != nil {
		c.before()
	}
	c.Cluster.ReadOptimistically(looks)
}

func (w *world) session(coordinator id) txn.Cluster {
	w.t.Helper()
	s, err := w.node(coordinator).NewSession(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

// expectRounds reads keys of both partitions without locks, and checks the number of rounds.
func (w *world) expectRounds(coordinator id, want int, before func()) {
	w.t.Helper()
	c := &countedLooks{Cluster: w.session(coordinator), before: before}
	resp, err := txn.Execute(c, &txn.Request{Operations: getLines("a", "b", "brief", "missing", w.keyIn(0), w.keyIn(1))})
	if err != nil || !resp.Unlocked || c.rounds != want {
		w.t.Errorf("through node %d: got %+v, %v in %d rounds; want no locks and %d rounds", coordinator, resp, err, c.rounds, want)
	}
}

// Node 1 sends the writes, so node 2 learns the commits only from broadcasts, including its own.
func TestOptimisticReadOfSettledKeysTakesOneRound(t *testing.T) {
	withLookWorld(t, func(w *world) {
		w.put(1, w.keyIn(0), "v")
		w.put(1, w.keyIn(1), "v")
		w.expectRounds(n1, 1, nil)

		time.Sleep(broadcastTime)
		w.expectRounds(n2, 1, nil)
		w.expectRounds(n2, 1, func() { w.put(1, "other", "v") })
		w.expectRounds(n2, 1, func() { w.lock(1, getLines("b")[0]) })

		w.shared.place(spread(2, 1))
		w.waitUntilPlaced(10 * time.Second)
		time.Sleep(broadcastTime)
		w.expectRounds(n2, 1, nil)
	})
}

// The second read of each case follows at once, so node 2 must have learned the new commit from the first read.
func TestOptimisticReadTakesTwoRoundsOnceAfterAnyKindOfWrite(t *testing.T) {
	withLookWorld(t, func(w *world) {
		for _, op := range []partition.Op{
			{Kind: partition.OpPut, Key: []byte("a")},
			{Kind: partition.OpDelete, Key: []byte("a")},
			{Kind: partition.OpRestore, Key: []byte("a"), Timestamp: 5},
			{Kind: partition.OpImport, Key: []byte("missing"), Timestamp: 5},
			{Kind: partition.OpRenew, Key: []byte("brief"), TTL: 2 * time.Second},
		} {
			time.Sleep(broadcastTime)
			w.expectRounds(n2, 2, func() { w.mustWrite(op) })
			w.expectRounds(n2, 1, nil)
		}

		w.expectRounds(n2, 2, func() {
			time.Sleep(2 * time.Second)
			w.expectNone(1, "brief")
		})
	})
}

// logLoss shortens the log of partition 1, so that node 3 knows a commit sequence that will be reused.
type logLoss struct {
	lose       func(w *rollbackWorld)
	duringRead bool // the coordinator has already sampled its known commits
}

var logLosses = map[string]logLoss{
	"images restored before the read": {(*rollbackWorld).restoreImages, false},
	"images restored during the read": {(*rollbackWorld).restoreImages, true},
	"term repeated before the read":   {(*rollbackWorld).restoreImagesInSameTerm, false},
	"term repeated during the read":   {(*rollbackWorld).restoreImagesInSameTerm, true},
	"reset before the read":           {(*rollbackWorld).resetPartition, false},
	"reset during the read":           {(*rollbackWorld).resetPartition, true},
}

// restoreImagesInSameTerm restores the images as if they included Raft's log: both partitions get their previous terms
// again, and node 3 keeps a map that lacks the restarts.
func (w *rollbackWorld) restoreImagesInSameTerm() {
	old := w.shared.latest()
	w.isolate(3, true)
	w.edit = func(*Config) {
		w.shared.change(func(m *partition.Map) {
			for p := range m.Rows {
				m.Rows[p].Term = old.Rows[p].Term
			}
		})
		time.Sleep(raftLatency)
	}
	w.restoreImages()
	w.wait(10*time.Second, "node 1 knows the time", func() bool { return w.node(1).core.ttlTime() != 0 })
	w.net.cut(3, false)
}

// resetPartition empties partition 1, whose primary keeps running.
func (w *rollbackWorld) resetPartition() {
	w.shared.change(func(m *partition.Map) {
		row := &m.Rows[1]
		row.Epoch, row.Term, row.ResetAt = partition.Epoch(m.Version), partition.Term(m.Version), m.Version
		row.InSync = []id{row.Primary}
	})
	w.waitUntilPlaced(10 * time.Second)
}

// readAcrossTransaction reads two keys through node 3, and returns their values. After the first key is read, a
// transaction sets both to "new", at a sequence that partition 1 had already reached before the loss.
func (loss logLoss) readAcrossTransaction(t *testing.T) (values string) {
	withRollbackWorld(t, func(w *rollbackWorld) {
		first, second := w.keyIn(0), w.keyIn(1)
		if !loss.duringRead {
			loss.lose(w)
		}
		w.put(3, first, "old")

		between := func() {
			if loss.duringRead {
				loss.lose(w)
			}
			lines := []txn.Operation{putLine(first, "new"), putLine(second, "new")}
			if _, err := w.node(1).Transact(w.t.Context(), &txn.Request{Operations: lines}); err != nil {
				w.t.Fatal(err)
			}
			for i := range 4 * lostWrites { // let the logs outgrow the lost logs
				w.put(1, fmt.Sprint("other", i), "v")
			}
		}

		resp, err := txn.Execute(&slowFirstLook{w.session(3), between}, &txn.Request{Operations: getLines(first, second)})
		if err != nil {
			w.t.Fatal(err)
		}
		values = fmt.Sprintf("%s %s", resp.Results[0].Value, resp.Results[1].Value)
	})
	return values
}

func TestOptimisticReadStaysAtomicWhenSequencesAreReused(t *testing.T) {
	for name, loss := range logLosses {
		t.Run(name, func(t *testing.T) {
			if got := loss.readAcrossTransaction(t); got != "new new" {
				t.Errorf("read %q, want both new values", got)
			}
		})
	}
}

func TestOptimisticReadTakesOneRoundAgainAfterLogLoss(t *testing.T) {
	withRollbackWorld(t, func(w *rollbackWorld) {
		for _, lose := range []func(){w.restoreImages, w.resetPartition} {
			lose()
			w.put(1, w.keyIn(1), "v")
			time.Sleep(broadcastTime)
			w.expectRounds(n3, 1, nil)
		}
	})
}

func TestOptimisticReadFallsBackToLocksIfKeyIsWrittenDuringStoreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w *world
		var isArmed atomic.Bool
		w = twoNodes(t, func(c *Config) {
			c.AfterRead = func() {
				if isArmed.Swap(false) {
					w.put(1, "k", "new")
					w.put(1, "later", "new")
				}
			}
		})
		defer w.close()

		isArmed.Store(true)
		resp, err := w.node(1).Transact(t.Context(), &txn.Request{Operations: getLines("k", "later")})
		if err != nil || resp.Unlocked || string(resp.Results[0].Value) != "new" {
			t.Errorf("got %+v, %v; want the new values, read with locks", resp, err)
		}
	})
}
