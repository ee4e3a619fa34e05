package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// counters is the workload of loadBursts: single calls and transactions on a few counters. Every write adds 1, so each
// response reveals the call's position in the history of its keys. That allows checking strict serializability (P12 in
// docs/internals/guarantees.md) without a search.
type counters struct {
	bursts *loadBursts
	stored *invariants
	keys   []string

	mu             sync.Mutex
	calls          []counterCall
	acked, unknown map[string]int // adds per key that were acknowledged, or had an unknown outcome
}

// counterCall is a call that has succeeded.
type counterCall struct {
	span
	sums   map[string]int // value of each key after the call
	writes bool
}

func (c counterCall) String() string {
	return fmt.Sprintf("{%v to %v, writes: %t, %v}", c.from, c.to, c.writes, c.sums)
}

func newCounters(s *loadBursts, stored *invariants) *counters {
	return &counters{bursts: s, stored: stored, keys: numbered("counter/", 9), acked: make(map[string]int), unknown: make(map[string]int)}
}

func addOne(key string) partition.Op {
	return partition.Op{Kind: partition.OpAdd, Key: []byte(key), Add: partition.Add{By: 1}}
}

// sumOf decodes the stored value of a counter. A missing one is 0.
func sumOf(value []byte) int {
	content, _ := partition.ContentOf(value)
	sum, _ := strconv.Atoi(string(content.Bytes))
	return sum
}

// randomKeys returns two to four keys, in ascending order.
func (c *counters) randomKeys(r *rand.Rand) []string {
	return slices.Sorted(slices.Values(shuffled(r, c.keys)[:2+r.IntN(3)]))
}

// add increments a random counter, without retries.
func (c *counters) add(r *rand.Rand) {
	if via := c.bursts.client(r); via != nil {
		c.addAt(via, oneOf(r, c.keys...))
	}
}

// addAtNewPrimaries immediately increments each counter whose primary has changed, while the former primary may still
// be unaware of the change.
func (c *counters) addAtNewPrimaries(before, after *partition.Map) {
	load := c.bursts.load
	for _, key := range c.keys {
		primary, _ := after.Peer(rowOf(after, key).Primary)
		if n := load.c.node(primary.Name); n != nil && primary.ID != rowOf(before, key).Primary {
			load.spawn(func() { c.addAt(&directClient{n}, key) })
		}
	}
}

func (c *counters) addAt(via *directClient, key string) {
	start := c.bursts.timeline.now()
	out, _, err := via.Write(c.bursts.ctx, addOne(key))
	switch {
	case err == nil:
		c.record(start, map[string]int{key: int(out.Sum)}, true)
	case errors.Is(err, partition.ErrUnknown):
		c.recordUnknown(key)
	}
}

// addToSeveral increments several counters in a transaction. It retries through random nodes for up to bankRetryLimit.
func (c *counters) addToSeveral(r *rand.Rand) {
	s := c.bursts
	keys, id, start := c.randomKeys(r), fmt.Sprint(r.Uint64()), s.timeline.now()
	var lines []txn.Operation
	for _, key := range keys {
		lines = append(lines, txn.Operation{Op: addOne(key)})
	}
	if s.world.largeValues && r.IntN(2) == 0 {
		lines = append(lines, createLarge("attachment/"+id))
	}

	for isFirst := true; isFirst || s.load.sleep(attemptInterval); isFirst = false {
		via := s.client(r)
		if via == nil || s.timeline.now()-start > bankRetryLimit {
			break
		}
		resp, err := via.Transact(s.ctx, &txn.Request{Operations: slices.Clone(lines), IdempotencyKey: id})
		if err != nil {
			continue
		}
		if !resp.Committed {
			s.load.c.t.Errorf("check of atomicity: transaction %s has met its own write", id)
			return
		}

		sums := make(map[string]int)
		for i, key := range keys {
			sums[key] = int(resp.Results[i].Sum)
		}
		c.record(start, sums, true)
		return
	}
	c.recordUnknown(keys...)
}

// attachment is a value large enough to be sent in a separate message.
var attachment = []byte(contentOf(string(make([]byte, 130<<10))))

// createLarge returns a conditional put of a large value, which fails if an earlier attempt left its write behind. The
// TTL keeps backups small.
func createLarge(key string) txn.Operation {
	return txn.Operation{Op: partition.Op{
		Kind: partition.OpPut, Key: []byte(key), Value: attachment, TTL: 10 * time.Second, Condition: partition.Condition{IfAbsent: true},
	}}
}

// readSeveral reads several counters in one transaction.
func (c *counters) readSeveral(r *rand.Rand) {
	keys, via, start := c.randomKeys(r), c.bursts.client(r), c.bursts.timeline.now()
	if via == nil {
		return
	}

	var req txn.Request
	for _, key := range keys {
		req.Operations = append(req.Operations, txn.Operation{Op: partition.Op{Key: []byte(key)}, Get: true})
	}
	resp, err := via.Transact(c.bursts.ctx, &req)
	if err != nil {
		return
	}

	sums := make(map[string]int)
	for i, key := range keys {
		sums[key] = sumOf(resp.Results[i].Value)
	}
	c.record(start, sums, false)
}

// readInKeyOrder reads the counters one by one in ascending key order. A transaction's anchor, usually its lowest key,
// takes its new value first, so this order can expose a partially applied transaction.
func (c *counters) readInKeyOrder(r *rand.Rand) {
	via := c.bursts.client(r)
	for _, key := range c.keys {
		if via == nil || c.read(via, key) != nil {
			return
		}
	}
}

func (c *counters) read(via *directClient, key string) error {
	start := c.bursts.timeline.now()
	sum, _, err := via.Sum(c.bursts.ctx, key)
	if err != nil {
		return err
	}

	c.record(start, map[string]int{key: sum}, false)
	return nil
}

// readAtEachPrimary reads a key on every node that believes it is the key's primary. Just after a failover, two nodes
// may believe so.
func (c *counters) readAtEachPrimary(key string) {
	load := c.bursts.load
	for _, n := range load.runningMembers() {
		if m := n.Ring(); m != nil && rowOf(m, key).Primary == n.Membership().Record.Node {
			load.spawn(func() { _ = c.read(&directClient{n}, key) }) // a deposed primary may reject the read
		}
	}
}

func (c *counters) record(start time.Duration, sums map[string]int, writes bool) {
	c.mu.Lock()
	c.calls = append(c.calls, counterCall{span{start, c.bursts.timeline.now()}, sums, writes})
	for key := range sums {
		if writes {
			c.acked[key]++
		}
	}
	c.mu.Unlock()
	if !writes {
		return
	}

	c.stored.acknowledge(sums)
	c.bursts.load.spawn(func() {
		time.Sleep(time.Microsecond) // so that the reads start strictly after the write
		for key := range sums {
			c.readAtEachPrimary(key)
		}
	})
}

func (c *counters) recordUnknown(keys ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		c.unknown[key]++
	}
}

// check checks the history, and the final sums. The workload must have halted.
func (c *counters) check(via string) {
	cluster := c.bursts.load.c
	note(cluster.t, "the bursts have made %d calls", len(c.calls))

	now := c.bursts.timeline.now()
	for _, key := range c.keys {
		sum := sumOf([]byte(cluster.get(via, key)))
		c.calls = append(c.calls, counterCall{span: span{now + 1, now + 1}, sums: map[string]int{key: sum}})
		if sum < c.acked[key] || sum > c.acked[key]+c.unknown[key] {
			cluster.t.Errorf("check of sums: %s is %d after %d adds, and %d with an unknown outcome", key, sum, c.acked[key], c.unknown[key])
		}
	}

	if err := serialize(c.calls); err != nil {
		cluster.t.Errorf("check of serializability: %v", err)
	}
}

// serialize returns an error unless the calls have a serial order consistent with their results and with real time. It
// sorts them topologically, and reports any cycle.
func serialize(calls []counterCall) error {
	left := slices.SortedFunc(slices.Values(calls), func(a, b counterCall) int { return cmp.Compare(a.to, b.to) })
	for len(left) > 0 {
		path := []int{0}
		for {
			next := predecessor(left, path[len(path)-1])
			if next < 0 {
				break
			}
			if first := slices.Index(path, next); first >= 0 {
				var cycle []counterCall
				for _, i := range path[first:] {
					cycle = append(cycle, left[i])
				}
				return fmt.Errorf("each of these calls must follow the next, and the last one the first: %v", cycle)
			}
			path = append(path, next)
		}

		free := path[len(path)-1]
		left = slices.Delete(left, free, free+1)
	}
	return nil
}

// predecessor returns the index of a call that must precede call i, or -1.
func predecessor(calls []counterCall, i int) int {
	for key, sum := range calls[i].sums {
		for j, other := range calls {
			earlier, shares := other.sums[key]
			isSeen := shares && (earlier < sum || (earlier == sum && other.writes))
			if j != i && (isSeen || other.to < calls[i].from) {
				return j
			}
		}
	}
	return -1
}

func TestSerializabilityCheckerDetectsAnomalies(t *testing.T) {
	type sums = map[string]int
	early, late, long := span{1, 2}, span{3, 4}, span{0, 9}
	both := counterCall{long, sums{"a": 1, "b": 1}, true}

	for name, calls := range map[string][]counterCall{
		"a lost update":      {both, {long, sums{"a": 1}, true}},
		"a stale read":       {{early, sums{"a": 1}, true}, {late, sums{"a": 0}, false}},
		"a torn read":        {both, {long, sums{"a": 1, "b": 0}, false}},
		"half a transaction": {both, {early, sums{"a": 1}, false}, {late, sums{"b": 0}, false}},
	} {
		if serialize(calls) == nil {
			t.Errorf("%s is not found", name)
		}
		if err := serialize(calls[1:]); err != nil {
			t.Errorf("%s, without its first call: %v", name, err)
		}
	}
}
