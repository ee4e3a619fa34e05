package replica

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// workload generates a simulation's transactions, and verifies the responses without access to the nodes' state.
type workload interface {
	// next starts an operation of a client, and calls done when it has ended.
	next(c *simClient, done func())
	// check verifies the whole history. final has the values of simTxns.keys at its end.
	check(final []string) error
}

type workloadKind struct {
	name  string
	start func(*simTxns) workload
}

var workloads = []workloadKind{
	{"bank", func(x *simTxns) workload { return &bank{simTxns: x} }},
	{"lists", func(x *simTxns) workload { return &lists{simTxns: x} }},
	{"registers", func(x *simTxns) workload { return &registers{simTxns: x} }},
	{"counters", func(x *simTxns) workload { return &counters{simTxns: x} }},
	{"shared keys", newSharedKeys},
}

// someKeys returns a random subset of the workload's keys with the given minimum size, in random order.
func (x *simTxns) someKeys(atLeast int) []string {
	keys := slices.Clone(x.keys)
	x.w.rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return keys[:atLeast+x.w.rng.IntN(txnKeys-atLeast+1)]
}

// sometimes randomly decides whether a request gets an idempotency key, for workloads that work either way.
func (x *simTxns) sometimes() bool { return x.w.rng.IntN(3) == 0 }

func gets(keys []string) (lines []txn.Operation) {
	for _, key := range keys {
		lines = append(lines, txn.Operation{Op: partition.Op{Key: []byte(key)}, Get: true})
	}
	return lines
}

func adds(keys []string, by int64) (lines []txn.Operation) {
	for _, key := range keys {
		lines = append(lines, txn.Operation{Op: partition.Op{Kind: partition.OpAdd, Key: []byte(key), Add: partition.Add{By: by}}})
	}
	return lines
}

func put(key []byte, value any, condition partition.Condition) txn.Operation {
	content := partition.Content{Bytes: fmt.Append(nil, value)}
	return txn.Operation{Op: partition.Op{Kind: partition.OpPut, Key: key, Value: content.Value(), Condition: condition}}
}

// ifUnchanged returns the condition that a key still has version, or is still missing if version is 0.
func ifUnchanged(version partition.Timestamp) partition.Condition {
	if version == 0 {
		return partition.Condition{IfAbsent: true}
	}
	return partition.Condition{IfTimestamp: []partition.Timestamp{version}}
}

// textOf returns the content of a stored value, or "" for none.
func textOf(value []byte) string {
	content, _ := partition.ContentOf(value)
	return string(content.Bytes)
}

// numberOf returns the number in a stored value, or 0.
func numberOf(value []byte) int64 { return parseNumber(textOf(value)) }

func parseNumber(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// bank moves money between accounts, by adds or by conditional puts. The balances always sum to 0, and none falls below
// -overdraft.
type bank struct {
	*simTxns
	audits []*simRequest
}

const overdraft = 10

func (b *bank) next(_ *simClient, done func()) {
	end := func(*simRequest) { done() }
	accounts, amount := b.someKeys(2), 1+b.w.rng.Int64N(overdraft/2)
	paid := amount * int64(len(accounts)-1) // the first account pays all the others

	switch b.w.rng.IntN(4) {
	case 0:
		b.transact(gets(b.someKeys(txnKeys)), b.sometimes(), func(r *simRequest) {
			b.audits = append(b.audits, r)
			done()
		})
	case 1:
		b.transact(gets(accounts[:2]), false, func(r *simRequest) {
			if !r.succeeded() || numberOf(r.response.Results[0].Value)-amount < -overdraft {
				done()
				return
			}

			from, to := r.response.Results[0], r.response.Results[1]
			b.transact([]txn.Operation{
				put([]byte(accounts[0]), numberOf(from.Value)-amount, ifUnchanged(from.Timestamp)),
				put([]byte(accounts[1]), numberOf(to.Value)+amount, ifUnchanged(to.Timestamp)),
			}, b.sometimes(), end)
		})
	default:
		lines := adds(accounts, amount)
		lines[0].Op.Add = partition.Add{By: -paid, Min: new(int64(-overdraft))}
		b.transact(lines, b.sometimes(), end)
	}
}

func (b *bank) check(final []string) error {
	seen := [][]string{final}
	for _, r := range b.audits {
		if r.succeeded() {
			var balances []string
			for _, res := range r.response.Results {
				balances = append(balances, textOf(res.Value))
			}
			seen = append(seen, balances)
		}
	}
	for _, balances := range seen {
		sum, lowest := int64(0), int64(0)
		for _, text := range balances {
			sum, lowest = sum+parseNumber(text), min(lowest, parseNumber(text))
		}
		if sum != 0 || lowest < -overdraft {
			return fmt.Errorf("bank: a transaction has read the balances %q", balances)
		}
	}
	return nil
}

// counters adds 1 to some keys, always with an idempotency key. Each request must count once, however often it is sent.
type counters struct {
	*simTxns
	steps []*simRequest
}

func (c *counters) next(_ *simClient, done func()) {
	keys := c.someKeys(2)[:1+c.w.rng.IntN(2)]
	c.transact(adds(keys, 1), true, func(r *simRequest) {
		if c.steps = append(c.steps, r); r.response == nil || c.w.rng.IntN(8) > 0 {
			done()
			return
		}
		other := c.newRequest(adds(keys, 1000), false, func(*simRequest) { done() })
		other.IdempotencyKey, other.reuses, other.start, other.skipped = r.IdempotencyKey, true, r.start, r.skipped
		c.send(other)
	})
}

func (c *counters) check(final []string) error {
	for i, key := range c.keys {
		var sums []int64
		unknown, count := 0, parseNumber(final[i])
		for _, r := range c.steps {
			switch line := slices.IndexFunc(r.Operations, func(l txn.Operation) bool { return string(l.Op.Key) == key }); {
			case line >= 0 && r.succeeded():
				sums = append(sums, r.response.Results[line].Sum)
			case line >= 0 && r.isUnknown():
				unknown++
			}
		}
		slices.Sort(sums)
		isTwice := len(slices.Compact(slices.Clone(sums))) < len(sums)
		if isTwice || count > int64(len(sums)+unknown) || len(sums) > 0 && count < sums[len(sums)-1] {
			return fmt.Errorf("counters: %s is %d after the responses %v and %d requests without one", key, count, sums, unknown)
		}
	}
	return nil
}

// sharedKeys runs all kinds of operations, often with a short TTL, on the keys that non-transactional clients use.
// Locks thus interact with expiries, renewals, imports and sweeps. The oracles do the checking.
type sharedKeys struct{ *simTxns }

func newSharedKeys(x *simTxns) workload {
	x.keys = slices.Sorted(slices.Values(slices.Concat(x.w.oracle.keys[:]...)))
	return sharedKeys{x}
}

func (s sharedKeys) next(c *simClient, done func()) {
	keys := s.someKeys(1)
	switch s.w.rng.IntN(20) {
	case 0:
		if !s.w.faultsOff { // a write to a hidden key is rejected until the client times out
			s.single(c, put(txn.IntentKey([]byte(keys[0])), "forged", partition.Condition{}).Op, func(*simCall) {})
		}
		done()
	case 1, 2, 3, 4:
		s.single(c, s.anyWrite(c, keys[0]).Op, func(*simCall) { done() })
	default:
		lines := gets(keys)
		for i, key := range keys {
			switch s.w.rng.IntN(8) {
			case 0:
				lines[i] = txn.Operation{Op: partition.Op{Key: []byte(key), Condition: partition.Condition{IfPresent: true}}}
			case 1, 2, 3, 4:
				lines[i] = s.anyWrite(c, key)
			}
		}

		s.transact(lines, s.sometimes(), func(r *simRequest) {
			for i := 0; r.succeeded() && i < len(keys); i++ {
				c.seen[keys[i]] = r.response.Results[i].Timestamp
			}
			done()
		})
	}
}

func (s sharedKeys) anyWrite(c *simClient, key string) txn.Operation {
	w := s.w
	line := put([]byte(key), w.nextOp, partition.Condition{})
	switch w.rng.IntN(8) {
	case 0:
		return txn.Operation{Op: partition.Op{Kind: partition.OpDelete, Key: []byte(key)}}
	case 1:
		line.Op.KeepExpiry = true
		return line
	case 2:
		line.Op.Condition = ifUnchanged(c.seen[key])
	case 3:
		line.Op.Kind, line.Op.Value, line.Op.Add = partition.OpAdd, nil, w.anyAdd()
	}
	if w.rng.IntN(3) > 0 {
		line.Op.TTL = time.Duration(1+w.rng.IntN(400)) * time.Millisecond
	}
	return line
}

func (sharedKeys) check([]string) error { return nil }
