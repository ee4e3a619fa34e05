package host

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestFailedTransactionReportsLowestKeyConflictIfKeyIsAvailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 2, replicas: 1, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(1 + p)} })
		w.waitUntilPlaced(10 * time.Second)

		createExisting := func(key string, p partition.ID) txn.Operation {
			for partition.Of([]byte(key), 2) != p {
				key += "+"
			}
			w.put(1, key, "old")
			line := putLine(key, "new")
			line.Op.Condition.IfAbsent = true
			return line
		}
		lines := []txn.Operation{createExisting("a", 1), createExisting("b", 0)}
		lowest := string(lines[0].Op.Key)

		expect := func(when, idempotencyKey string, isNamed bool, within time.Duration) {
			t.Helper()
			start := time.Now()
			resp, err := w.node(1).Transact(t.Context(), &txn.Request{Operations: lines, IdempotencyKey: idempotencyKey})
			took := time.Since(start)
			if err != nil || resp.Results[0].Failed != isNamed || !resp.Results[1].Failed || took > within {
				t.Errorf("%s: got %+v, %v after %v", when, resp.Results, err, took)
			}
		}
		const atOnce = 50 * time.Millisecond
		expect("plain", "", true, atOnce)
		expect("with an idempotency key", "k", true, atOnce)

		release := w.lock(1, putLine(lowest, "locked"))
		expect("locked", "", false, txn.CheckTimeout+atOnce)
		release()

		w.del(1, lowest)
		expect("its condition holds", "", false, atOnce)
		expect("repeated", "k", true, atOnce)

		w.put(1, lowest, "old")
		w.net.edit(func() { w.net.delay = 10 * time.Second })
		expect("just fallen silent", "", false, txn.CheckTimeout+atOnce)
		w.node(2).raft.cut(true)
		w.shared.markDown(2)
		time.Sleep(time.Second)
		expect("marked down", "", false, atOnce)
	})
}

// The coordinator is the primary here, so no call over the network times out.
func TestFailedTransactionDoesNotWaitForStalledLocalWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		w.put(1, "b", "old")

		w.net.edit(func() { w.net.delay = 10 * time.Second })
		go w.node(1).Write(t.Context(), putLine("a", "stalled").Op)
		synctest.Wait()

		expect := func(when string, condition partition.Condition, within time.Duration) {
			t.Helper()
			lines := []txn.Operation{putLine("a", "new"), putLine("b", "new")}
			lines[0].Op.Condition = condition
			lines[1].Op.Condition.IfAbsent = true

			start := time.Now()
			resp, err := w.node(1).Transact(t.Context(), &txn.Request{Operations: lines})
			took := time.Since(start)
			if err != nil || resp.Results[0].Failed || !resp.Results[1].Failed || took > within {
				t.Errorf("%s: got %+v, %v after %v", when, resp.Results, err, took)
			}
		}
		expect("its condition holds", partition.Condition{IfPresent: true}, 0)
		expect("it fails only if the write commits", partition.Condition{IfAbsent: true}, 2*txn.CheckTimeout)
	})
}
