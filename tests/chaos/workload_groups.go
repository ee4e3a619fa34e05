package chaos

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

	"pipelinedht/partition/lincheck"
)

// A group is three keys that the linearizability checker treats as one object, with transactions and plain requests as
// its operations. Unlike list-append, this covers blind writes, deletes and failed conditions, but the checker must
// search for a valid order. To keep the search small, clients move to a new group after maxGroupOps operations or
// maxGroupUnknown unknown outcomes.
const (
	groupSize       = 3
	maxGroupOps     = 300
	maxGroupUnknown = 3
	// groupTimeout bounds the linearizability check of one group of keys. A correct history takes milliseconds.
	groupTimeout = 20 * time.Second
	// groupContextLines is how many responses a violation shows before the wrong one.
	groupContextLines = 5
)

// keyGroups runs transactions and plain requests on groups of three keys, and checks each group's history for
// linearizability. It is safe for concurrent use.
type keyGroups struct {
	prefix string
	start  time.Time

	mu        sync.Mutex  // also guards the groups
	groups    []*keyGroup // clients use the last one
	lastValue int
}

type keyGroup struct {
	keys    []string // ascending
	history []*lincheck.Txn
	unknown int
	latest  map[string]lincheck.Value // the last value seen for each key, used to build conditions
}

func newKeyGroups(prefix string) *keyGroups { return &keyGroups{prefix: prefix, start: time.Now()} }

// Keys returns the keys of each group so far.
func (gs *keyGroups) Keys() (keys [][]string) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		keys = append(keys, g.keys)
	}
	return keys
}

// Step sends a random transaction, a plain write, or plain reads of all keys of a group.
func (gs *keyGroups) Step(rng *rand.Rand, execute lincheck.Executor) {
	g, txns := gs.plan(rng)
	for _, t := range txns {
		gs.execute(g, t, execute)
	}
}

// Chase tries to observe a partly applied transaction. It polls the group's lowest key, which transactions write first,
// and reads the other keys as soon as that key changes.
func (gs *keyGroups) Chase(_ *rand.Rand, execute lincheck.Executor) {
	const maxPolls = 8
	gs.mu.Lock()
	g := gs.current()
	last := g.latest[g.keys[0]]
	gs.mu.Unlock()

	for range maxPolls {
		poll := lincheck.Get(g.keys[0])
		gs.execute(g, poll, execute)
		if poll.Status != lincheck.Committed {
			return
		}
		if poll.Results[0] != last {
			gs.execute(g, lincheck.Get(g.keys[1]), execute)
			gs.execute(g, lincheck.Get(g.keys[2]), execute)
			return
		}
	}
}

// Read reads all keys of the nth group in one transaction.
func (gs *keyGroups) Read(n int, execute lincheck.Executor) *lincheck.Txn {
	gs.mu.Lock()
	g := gs.groups[n]
	gs.mu.Unlock()
	t := lincheck.ReadAll(g.keys...)
	gs.execute(g, t, execute)
	return t
}

func (gs *keyGroups) plan(rng *rand.Rand) (g *keyGroup, txns []*lincheck.Txn) {
	gs.mu.Lock()
	defer gs.mu.Unlock()

	g = gs.current()
	switch dice := rng.IntN(10); {
	case dice < 2:
		for _, key := range g.keys {
			txns = append(txns, lincheck.Get(key))
		}
		return g, txns
	case dice < 4:
		op := gs.randomOp(rng, g, g.keys[rng.IntN(groupSize)])
		if op.Kind == lincheck.Read {
			op.If = nil
		}
		return g, []*lincheck.Txn{{Ops: []lincheck.Op{op}, Plain: op.If == nil || op.Kind == lincheck.Write}}
	}

	t := new(lincheck.Txn)
	for _, i := range rng.Perm(groupSize)[rng.IntN(2):] {
		t.Ops = append(t.Ops, gs.randomOp(rng, g, g.keys[i]))
	}
	return g, []*lincheck.Txn{t}
}

// current returns the group that clients use now.
func (gs *keyGroups) current() *keyGroup {
	n := len(gs.groups)
	if n > 0 && len(gs.groups[n-1].history) < maxGroupOps && gs.groups[n-1].unknown < maxGroupUnknown {
		return gs.groups[n-1]
	}
	g := &keyGroup{latest: make(map[string]lincheck.Value)}
	for i := range groupSize {
		g.keys = append(g.keys, fmt.Sprintf("%s%d-%c", gs.prefix, n, 'a'+i))
	}
	gs.groups = append(gs.groups, g)
	return g
}

func (gs *keyGroups) randomOp(rng *rand.Rand, g *keyGroup, key string) lincheck.Op {
	op := lincheck.Op{Kind: lincheck.Read, Key: key}
	switch dice := rng.IntN(10); {
	case dice < 6:
		gs.lastValue++
		op.Kind = lincheck.Write
		op.Value = strconv.Itoa(gs.lastValue)
	case dice < 7:
		op.Kind = lincheck.Remove
	}

	if latest := g.latest[key]; rng.IntN(4) == 0 && (op.Kind != lincheck.Remove || latest.Text != "") {
		op.If = &latest
	}
	return op
}

func (gs *keyGroups) execute(g *keyGroup, t *lincheck.Txn, execute lincheck.Executor) {
	t.Run(execute, gs.start)
	if t.Status == lincheck.Failed || (t.Status == lincheck.Unknown && !t.Writes()) {
		return
	}

	gs.mu.Lock()
	defer gs.mu.Unlock()
	g.history = append(g.history, t)
	if t.Status == lincheck.Unknown {
		g.unknown++
	}

	for i, result := range t.Results {
		if op := t.Ops[i]; op.Kind != lincheck.Read || op.If == nil {
			g.latest[op.Key] = lincheck.Value{Text: cmp.Or(op.Value, result.Text), Tag: result.Tag}
		}
	}
}

// History returns the recorded transactions of all groups. It omits failed requests, and reads with an unknown outcome.
func (gs *keyGroups) History() (all []*lincheck.Txn) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		all = append(all, g.history...)
	}
	return all
}

// Check returns an error for the first group whose history is not linearizable, or could not be checked in time. No
// transaction may be in flight.
func (gs *keyGroups) Check() error {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.groups {
		if err := g.check(); err != nil {
			return err
		}
	}
	return nil
}

func (g *keyGroup) check() error {
	slices.SortFunc(g.history, func(a, b *lincheck.Txn) int { return cmp.Compare(a.Returned, b.Returned) })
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
	// For context, show the preceding responses and the requests that were still in flight.
	for i, t := range g.history {
		isContext := i < wrong && (i >= wrong-groupContextLines || t.Status == lincheck.Unknown)
		wasUnderWay := i > wrong && t.Called < g.history[wrong].Returned
		if isContext || wasUnderWay {
			fmt.Fprintf(&text, "  %v\n", t)
		}
	}
	return fmt.Errorf("no order of the requests explains the last response:\n%s> %v", &text, g.history[wrong])
}

// checkUpTo checks the history, which is sorted by return time, as it was when history[last] returned.
func (g *keyGroup) checkUpTo(last int) porcupine.CheckResult {
	var ops []porcupine.Operation
	for i, t := range g.history {
		op := porcupine.Operation{Input: t, Output: t.Status, Call: int64(t.Called), Return: int64(t.Returned)}
		if i > last && (t.Called > g.history[last].Returned || !t.Writes()) {
			continue
		}
		if i > last || t.Status == lincheck.Unknown {
			op.Output = lincheck.Unknown
			op.Return = math.MaxInt64
		}
		ops = append(ops, op)
	}

	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return groupState{} },
		Step: func(state, t, status any) (bool, any) {
			return g.step(state.(groupState), t.(*lincheck.Txn), status.(lincheck.Status))
		},
	}, ops, groupTimeout)
}

// groupState holds each key's value, or "" if the key is missing. Values are unique, so the model compares them instead
// of ETags.
type groupState [groupSize]string

// step is the sequential specification. It applies a transaction with an unknown outcome whenever its conditions hold.
// If that transaction never took effect, the checker can order it last, where no read observes it.
func (g *keyGroup) step(before groupState, t *lincheck.Txn, status lincheck.Status) (possible bool, after groupState) {
	after = before
	holds := true
	readsMatch := true
	for i, op := range t.Ops {
		k := slices.Index(g.keys, op.Key)
		if op.If != nil {
			holds = holds && op.If.Text == before[k]
		} else if op.Kind == lincheck.Read && status == lincheck.Committed {
			readsMatch = readsMatch && t.Results[i].Text == before[k]
		}
		if op.Kind != lincheck.Read {
			after[k] = op.Value
		}
	}

	if !holds {
		return status != lincheck.Committed, before
	}
	return status != lincheck.Refused && readsMatch, after
}
