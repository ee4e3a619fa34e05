package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/partition/txn"
)

func TestMultiKeyRequestsReadDiskConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 20_000, partitions: 64, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()

		for name, loop := range map[string]func(){
			"a listing by the index": func() { n.listPages(partition.Listing{Limit: 200})() },
			"a listing by partition": func() { n.listPages(partition.Listing{Limit: 1500})() },
			"a batch of gets": func() {
				gets := make([]*partition.Request, 20)
				for i := range gets {
					gets[i] = &partition.Request{Read: true, Op: partition.Op{Key: n.key(997 * i)}}
				}
				n.batch(1, gets...)
			},
			"overwrites with a TTL": func() {
				puts := make([]*partition.Request, 200)
				for i := range puts {
					puts[i] = &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: n.key(97 * i), TTL: time.Hour}}
				}
				n.batch(1, puts...)
			},
			"a restore": func() {
				restores := make([]*partition.Request, 40)
				for i := range restores {
					op := partition.Op{Kind: partition.OpRestore, Key: n.key(491 * i), Timestamp: 1, Condition: partition.Condition{IfAbsent: true}}
					restores[i] = &partition.Request{Op: op}
				}
				n.batch(1, restores...)
			},
			"a transaction that reads": func() { n.transactOnSessions(1, txn.Operation{Get: true}) },
			"a transaction that writes": func() {
				n.transactOnSessions(2, txn.Operation{Op: partition.Op{Kind: partition.OpPut, KeepExpiry: true}})
			},
			"a follower's deletes": func() {
				deletes := make([]replica.Write, 2000)
				for i := range deletes {
					e := partition.Entry{Kind: partition.EntryDelete, Key: n.key(7 * i)}
					deletes[i] = replica.Write{Partition: n.partitionOf(string(e.Key)), Entries: []partition.Entry{e}}
				}
				n.node(1).committer.prefetch(deletes)
			},
		} {
			n.expectConcurrentReads(name, loop)
		}

		if entries := n.indexedExpiries(1); entries != n.sessions {
			t.Errorf("%d sessions have %d expiries", n.sessions, entries)
		}
	})
}

func TestChangedKeysAreReadConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 3000, partitions: 1, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()
		var changed [][]byte
		for i := 0; i < n.sessions; i += 50 {
			changed = append(changed, n.key(i))
		}

		catchUp := func(c cursor) {
			transfer := transferReader{view: n.node(1).replicas.view(0), cursor: c}
			defer transfer.view.Close()
			_, _, err := transfer.nextDeltaValues(1 << 20)
			succeed(t, err)
		}
		n.expectConcurrentReads("a catch-up from the log", func() { catchUp(cursor{logged: changed}) })
		n.expectConcurrentReads("a catch-up from the compacted log", func() { catchUp(cursor{compacted: changed}) })

		n.expectConcurrentReads("an increment", func() {
			changes := changeCursor{view: n.node(1).replicas.cutView(0), keys: changed}
			defer changes.view.Close()
			_, _, err := changes.next(func(int, int) bool { return true })
			succeed(t, err)
		})
	})
}

// expectConcurrentReads runs a loop with empty caches.
func (n *coldNode) expectConcurrentReads(name string, loop func()) {
	n.t.Helper()
	n.restartAfter(func() {})
	start, before := time.Now(), n.disk.Reads.Load()
	loop()

	inTurn := time.Duration(n.disk.Reads.Load()-before) * storagetest.ReadLatency
	if took := time.Since(start); took >= inTurn*2/3 {
		n.t.Errorf("%s took %v, and would take %v in turn", name, took, inTurn)
	}
}

// transactOnSessions executes a transaction that has such a line for each of many sessions.
func (n *coldNode) transactOnSessions(first int, line txn.Operation) {
	lines := make([]txn.Operation, txn.MaxLines)
	for i := range lines {
		lines[i] = line
		lines[i].Op.Key = n.key(first + n.sessions/len(lines)*i)
	}
	if _, err := n.node(1).Transact(n.t.Context(), &txn.Request{Operations: lines}); err != nil {
		n.t.Error(err)
	}
}

func TestImportWithTTLsReadsFewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 10_000, partitions: 1, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()
		n.putNew(1000, time.Hour)()
		if reads := n.disk.Reads.Load(); reads > 4*expirySample {
			t.Errorf("1,000 new keys took %d reads", reads)
		}
	})
}

func TestOverwritesStopReadingKeyOnceItsValueIsNoLongerLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		w.put(1, "k", string(randomBytes(1, 2*storage.SegmentBytes)))

		h := w.node(1)
		small := partition.KeyState{Key: []byte("k"), Found: true}
		w.wait(time.Minute, "a small write of the key needs no read", func() bool {
			w.put(1, "k", "small")
			return len(h.cfg.Store.AppendReads(nil, h.replicas.slot(0), small)) == 0
		})
	})
}
