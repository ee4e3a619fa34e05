package lincheck

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// A group is three keys that the linearizability checker treats as one object. Transactions and plain requests are its
// operations. Unlike list-append, this covers blind writes, deletes and refusals, but it needs a search. So that the
// search stays small, clients move on to a new group after maxGroupOps operations, or maxGroupUnknown of unknown outcome.
const (
	groupSize       = 3
	maxGroupOps     = 300
	maxGroupUnknown = 3
	// groupTimeout bounds the search for one group. A correct history takes milliseconds.
	groupTimeout = 20 * time.Second
)

// Groups is a workload on groups of keys, with its history. It is safe for concurrent use.
type Groups struct {
	prefix string
	start  time.Time

	mu        sync.Mutex // also guards the groups
	groups    []*group   // clients use the last one
	lastValue int
}

type group struct {
	keys    []string // ascending
	history []*Txn
	unknown int
	latest  map[string]Value // by key, from the latest response; for conditions
}

// NewGroups returns a workload whose keys have a prefix.
func NewGroups(prefix string) *Groups { return &Groups{prefix: prefix, start: time.Now()} }

// Keys returns the keys of each group so far.
func (gs *Groups) Keys() (keys [][]string) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		keys = append(keys, g.keys)
	}
	return keys
}

// Step sends a random transaction, a plain write, or plain reads of all keys of a group.
func (gs *Groups) Step(rng *rand.Rand, execute Executor) {
	g, txns := gs.plan(rng)
	for _, t := range txns {
		gs.execute(g, t, execute)
	}
}

// Chase polls the lowest key of a group, which a transaction writes first. When that changes, it reads the other keys at
// once, to catch the transaction half done.
func (gs *Groups) Chase(_ *rand.Rand, execute Executor) {
	const maxPolls = 8
	gs.mu.Lock()
	g := gs.current()
	last := g.latest[g.keys[0]]
	gs.mu.Unlock()

	for range maxPolls {
		poll := Get(g.keys[0])
		gs.execute(g, poll, execute)
		if poll.Status != Committed {
			return
		}
		if poll.Results[0] != last {
			gs.execute(g, Get(g.keys[1]), execute)
			gs.execute(g, Get(g.keys[2]), execute)
			return
		}
	}
}

// Read reads the nth group of Keys in one transaction.
func (gs *Groups) Read(n int, execute Executor) *Txn {
	gs.mu.Lock()
	g := gs.groups[n]
	gs.mu.Unlock()
	t := ReadAll(g.keys...)
	gs.execute(g, t, execute)
	return t
}

func (gs *Groups) plan(rng *rand.Rand) (g *group, txns []*Txn) {
	gs.mu.Lock()
	defer gs.mu.Unlock()

	g = gs.current()
	switch dice := rng.IntN(10); {
	case dice < 2:
		for _, key := range g.keys {
			txns = append(txns, Get(key))
		}
		return g, txns
	case dice < 4:
		op := gs.randomOp(rng, g, g.keys[rng.IntN(groupSize)])
		if op.Kind == Read {
			op.If = nil
		}
		return g, []*Txn{{Ops: []Op{op}, Plain: op.If == nil || op.Kind == Write}}
	}

	t := new(Txn)
	for _, i := range rng.Perm(groupSize)[rng.IntN(2):] {
		t.Ops = append(t.Ops, gs.randomOp(rng, g, g.keys[i]))
	}
	return g, []*Txn{t}
}

// current returns the group that clients use now.
func (gs *Groups) current() *group {
	n := len(gs.groups)
	if n > 0 && len(gs.groups[n-1].history) < maxGroupOps && gs.groups[n-1].unknown < maxGroupUnknown {
		return gs.groups[n-1]
	}
	g := &group{latest: make(map[string]Value)}
	for i := range groupSize {
		g.keys = append(g.keys, fmt.Sprintf("%s%d-%c", gs.prefix, n, 'a'+i))
	}
	gs.groups = append(gs.groups, g)
	return g
}

func (gs *Groups) randomOp(rng *rand.Rand, g *group, key string) Op {
	op := Op{Kind: Read, Key: key}
	switch dice := rng.IntN(10); {
	case dice < 6:
		gs.lastValue++
		op.Kind = Write
		op.Value = strconv.Itoa(gs.lastValue)
	case dice < 7:
		op.Kind = Remove
	}

	if latest := g.latest[key]; rng.IntN(4) == 0 && (op.Kind != Remove || latest.Text != "") {
		op.If = &latest
	}
	return op
}

func (gs *Groups) execute(g *group, t *Txn, execute Executor) {
	t.run(execute, gs.start)
	if t.Status == Failed || (t.Status == Unknown && !t.Writes()) {
		return
	}

	gs.mu.Lock()
	defer gs.mu.Unlock()
	g.history = append(g.history, t)
	if t.Status == Unknown {
		g.unknown++
	}

	for i, result := range t.Results {
		if op := t.Ops[i]; op.Kind != Read || op.If == nil {
			g.latest[op.Key] = Value{cmp.Or(op.Value, result.Text), result.Tag}
		}
	}
}

// History returns the transactions so far that say something about a group.
func (gs *Groups) History() (all []*Txn) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		all = append(all, g.history...)
	}
	return all
}

// Check returns an error for the first group whose history is not linearizable, or could not be checked in time. No
// transaction may be in flight.
func (gs *Groups) Check() error {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		if err := g.check(); err != nil {
			return err
		}
	}
	return nil
}

func (g *group) check() error {
	slices.SortFunc(g.history, func(a, b *Txn) int { return cmp.Compare(a.Returned, b.Returned) })
	switch g.checkUpTo(len(g.history) - 1) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("%s: the check of its group timed out", g.keys[0])
	}

	wrong := 0
	for wrong < len(g.history)-1 && g.checkUpTo(wrong) == porcupine.Ok {
		wrong++
	}

	var text strings.Builder
	for i, t := range g.history { // the last responses before it, and the writes that were under way
		isContext := i < wrong && (i >= wrong-contextLines || t.Status == Unknown)
		wasUnderWay := i > wrong && t.Called < g.history[wrong].Returned
		if isContext || wasUnderWay {
			fmt.Fprintf(&text, "  %v\n", t)
		}
	}
	return fmt.Errorf("no order of the requests explains the last response:\n%s> %v", &text, g.history[wrong])
}

// checkUpTo checks the history, which is sorted by return time, as it was when history[last] returned.
func (g *group) checkUpTo(last int) porcupine.CheckResult {
	var ops []porcupine.Operation
	for i, t := range g.history {
		op := porcupine.Operation{Input: t, Output: t.Status, Call: int64(t.Called), Return: int64(t.Returned)}
		if i > last && (t.Called > g.history[last].Returned || !t.Writes()) {
			continue
		}
		if i > last || t.Status == Unknown {
			op.Output = Unknown
			op.Return = math.MaxInt64
		}
		ops = append(ops, op)
	}

	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return groupState{} },
		Step: func(state, t, status any) (bool, any) { return g.step(state.(groupState), t.(*Txn), status.(Status)) },
	}, ops, groupTimeout)
}

// groupState has the value of each key, or "". Values are unique, so they stand for their ETags.
type groupState [groupSize]string

// step is the sequential specification. A transaction of unknown outcome takes effect if it can. If it had no effect in
// reality, it has a position at the end of the history.
func (g *group) step(before groupState, t *Txn, status Status) (possible bool, after groupState) {
	after = before
	holds := true
	readsMatch := true
	for i, op := range t.Ops {
		k := slices.Index(g.keys, op.Key)
		if op.If != nil {
			holds = holds && op.If.Text == before[k]
		} else if op.Kind == Read && status == Committed {
			readsMatch = readsMatch && t.Results[i].Text == before[k]
		}
		if op.Kind != Read {
			after[k] = op.Value
		}
	}

	if !holds {
		return status != Committed, before
	}
	return status != Refused && readsMatch, after
}
