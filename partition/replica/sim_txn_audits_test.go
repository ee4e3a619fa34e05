package replica

import (
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// audits is a workload of read-only transactions. Concurrent writes change keys in ways that comparing versions would
// miss: a key is created and deleted, is renewed, expires, or gets an old version back. checkSnapshot verifies each
// response.
type audits struct {
	sharedKeys
	saved map[string]txn.Result // the last value that an audit has read of each key
}

// auditTimeout is how long a client waits for a response before it starts its next operation. Otherwise the first
// fault would block all clients.
const auditTimeout = 200 * time.Millisecond

func newAudits(x *simTxns) workload {
	return &audits{sharedKeys: sharedKeys{x}, saved: map[string]txn.Result{}}
}

func (a *audits) next(c *simClient, done func()) {
	done = sync.OnceFunc(done)
	a.w.after(auditTimeout, done)

	keys := a.someKeys(2)
	if a.w.rng.IntN(2) == 0 {
		keys = keys[:2]
	}

	switch a.w.rng.IntN(12) {
	case 0:
		a.transact([]txn.Operation{a.anyWrite(c, keys[0]), a.anyWrite(c, keys[1])}, a.sometimes(), func(*simRequest) { done() })
	case 1:
		a.inTurn(c, done, a.anyWrite(c, keys[0]).Op, a.anyWrite(c, keys[1]).Op)
	// The audit is inconsistent if it reads the first key before these writes, and the second key between them.
	case 2, 3, 4, 5:
		change, undo := a.changeAndUndo(keys[0])
		a.audit(c, keys[:2], func() {})
		a.inTurn(c, done, change, put([]byte(keys[1]), a.w.nextOp, partition.Condition{}).Op, undo)
	default:
		a.audit(c, keys, done)
	}
}

func (a *audits) audit(c *simClient, keys []string, done func()) {
	lines := gets(keys)
	if a.w.rng.IntN(4) == 0 {
		lines[0].Get = a.w.rng.IntN(2) == 0
		lines[0].Op.Condition = ifUnchanged(c.seen[keys[0]])
	}

	a.transact(lines, false, func(r *simRequest) {
		for i := 0; r.succeeded() && i < len(keys); i++ {
			res := r.response.Results[i]
			c.seen[keys[i]] = res.Timestamp
			if res.Existed && lines[i].Get {
				a.saved[keys[i]] = res
			}
		}
		done()
	})
}

// changeAndUndo returns two writes after which a key may have the same version as before.
func (a *audits) changeAndUndo(key string) (change, undo partition.Op) {
	remove := partition.Op{Kind: partition.OpDelete, Key: []byte(key)}
	saved, isSaved := a.saved[key]
	bringBack := partition.Op{Kind: partition.OpRestore, Key: []byte(key), Timestamp: saved.Timestamp, Value: saved.Value}

	switch way := a.w.rng.IntN(4); {
	case way == 0 || !isSaved:
		return put([]byte(key), a.w.nextOp, partition.Condition{}).Op, remove
	case way == 1:
		renew := partition.Op{Kind: partition.OpRenew, Key: []byte(key), TTL: time.Duration(1+a.w.rng.IntN(2000)) * time.Millisecond}
		return renew, renew
	case way == 2:
		bringBack.Kind = partition.OpImport // as sent by a joining node
	}
	return remove, bringBack
}

// inTurn executes single-key writes back to back.
func (a *audits) inTurn(c *simClient, done func(), ops ...partition.Op) {
	if len(ops) == 0 {
		done()
		return
	}
	a.single(c, ops[0], func(*simCall) { a.inTurn(c, done, ops[1:]...) })
}

// playAudits simulates the audits workload. It needs no fault-free final phase, because each response is verified
// immediately.
func playAudits(seed uint64) (*simulation, error) {
	w := faultFreeCluster(seed)
	defer w.stopSessions()
	w.addTransactions(workloadKind{"audits", newAudits})
	if seed%3 == 0 {
		w.oldRelease = map[partition.NodeID]bool{w.raft.latest().Rows[0].Primary: true}
	}

	// An audit needs many consecutive messages. Start without faults and keep loss rates low, or few audits would reach
	// their validation round.
	const startTime = 500 * time.Millisecond
	w.after(startTime, func() {
		w.faultsOff = false
		w.faulty = faults{drop: 0.002, duplicate: 0.05, slow: 0.005, late: 0.05, disturb: 2 * time.Second}
		w.after(startTime, w.disturb)
		w.after(time.Duration(w.rng.Int64N(int64(simFaults/2))), w.failPrimary)
	})
	return w, w.runUntil(simFaults)
}

// failPrimary crashes or isolates the primary of a partition, or has it hand over.
func (w *simulation) failPrimary() {
	n := w.node(w.raft.latest().Rows[w.rng.IntN(simPartitions)].Primary)
	switch w.rng.IntN(3) {
	case 0:
		n.crash()
	case 1:
		w.isolate(n, simFaults/2)
	default:
		n.stop(time.Second)
	}
}

func TestAuditsSeeNoTornState(t *testing.T) {
	var mu sync.Mutex
	var counts txnCounts
	histories := playHistories(t, 2, func(seed uint64) (*simulation, error) {
		w, err := playAudits(seed)

		mu.Lock()
		defer mu.Unlock()
		counts.add(&w.txns.counts)
		return w, err
	})

	t.Log(&counts)
	if histories >= 50 && (counts.readInOneRound == 0 || counts.readInTwoRounds == 0 || counts.failedValidations == 0) {
		t.Error("the histories did too little to show anything")
	}
}
