package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// registers is a workload that mixes transactions with single-key reads and writes. The linearizability checker treats
// the versions of all keys as one object. The oracle supplies only the outcome of operations without a response, which
// keeps the search short.
type registers struct {
	*simTxns
	singles []timedCall
}

type timedCall struct {
	*simCall
	end time.Duration
}

// access is what an operation did with one key. The version of a missing key is 0.
type access struct {
	key       int
	condition partition.Condition // the condition that held
	version   partition.Timestamp // the version read or written
	writes    bool
}

var registerModel = porcupine.Model{
	Init: func() any { return [txnKeys]partition.Timestamp{} },
	Step: func(state, input, _ any) (bool, any) {
		versions := state.([txnKeys]partition.Timestamp)
		for _, a := range input.([]access) {
			if v := versions[a.key]; !a.condition.Holds(v != 0, v) || !a.writes && v != a.version {
				return false, state
			}
			versions[a.key] = a.version
		}
		return true, versions
	},
}

func (g *registers) next(c *simClient, done func()) {
	keys := g.someKeys(2)
	if g.w.rng.IntN(2) == 0 {
		g.runSingles(c, keys, done)
		return
	}
	lines := gets(keys)
	for i, key := range keys {
		if g.w.rng.IntN(3) > 0 {
			lines[i] = g.anyWrite(c, key)
		}
	}
	g.transact(lines, g.sometimes(), func(r *simRequest) {
		for i := 0; r.succeeded() && i < len(keys); i++ {
			c.seen[keys[i]] = r.response.Results[i].Timestamp
		}
		done()
	})
}

// runSingles reads or writes the keys back to back, which could expose a partly applied transaction.
func (g *registers) runSingles(c *simClient, keys []string, done func()) {
	if len(keys) == 0 {
		done()
		return
	}
	op := partition.Op{Key: []byte(keys[0])}
	if g.w.rng.IntN(4) == 0 {
		op = g.anyWrite(c, keys[0]).Op
	}
	g.single(c, op, func(k *simCall) {
		g.singles = append(g.singles, timedCall{k, g.w.now})
		g.runSingles(c, keys[1:], done)
	})
}

func (g *registers) anyWrite(c *simClient, key string) txn.Operation {
	switch g.w.rng.IntN(8) {
	case 0:
		return txn.Operation{Op: partition.Op{Kind: partition.OpDelete, Key: []byte(key)}}
	case 1:
		return put([]byte(key), g.w.nextOp, ifUnchanged(c.seen[key]))
	}
	return put([]byte(key), g.w.nextOp, partition.Condition{})
}

func (g *registers) check([]string) error {
	var history []porcupine.Operation
	add := func(start, end time.Duration, accesses ...access) {
		history = append(history, porcupine.Operation{Call: int64(start), Return: int64(end), Input: accesses})
	}

	for _, r := range g.requests {
		results, end := r.results, r.committedAt
		if r.wasAnswered {
			results, end = r.response.Results, r.end
		}

		var all []access
		for i, res := range results {
			if a := g.accessOf(&r.Operations[i].Op, res.Outcome); res.Failed {
				add(r.start, end, a) // each failed operation counts as a separate read
			} else if !r.wasAnswered || r.response.Committed {
				all = append(all, a)
			}
		}
		if all != nil {
			add(r.start, end, all...)
		}
	}

	for _, k := range g.singles {
		switch at, isWritten := g.w.oracle.ops[k.op.ID]; {
		case k.hasResponse:
			add(k.start, k.end, g.accessOf(&k.op, k.outcome))
		case isWritten:
			e := g.w.oracle.history[k.partition][at.Seq-1]
			add(k.start, e.at, g.accessOf(&k.op, outcomeOf(&e.entry.LogRecord, 0)))
		}
	}

	if !porcupine.CheckOperations(registerModel, history) {
		return fmt.Errorf("registers: the %d operations are not linearizable", len(history))
	}
	return nil
}

func (g *registers) accessOf(op *partition.Op, out partition.Outcome) access {
	a := access{key: slices.Index(g.keys, string(op.Key)), version: out.Timestamp}
	if !out.Failed {
		a.condition, a.writes = op.Condition, op.Kind != 0
	}
	return a
}
