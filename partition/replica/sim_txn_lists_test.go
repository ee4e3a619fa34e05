package replica

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
)

// lists is the list-append workload of Elle (Kingsbury and Alvaro). Each value is a list, and each append adds an
// element that no other does. So the final lists tell the order of all writes, and each read tells which it has seen.
type lists struct {
	*simTxns
	history  []func() listTxn // evaluated at the end, because a repeat may yet bring a response
	elements int
}

// listTxn is what a client knows of a transaction, or of a single read.
type listTxn struct {
	start, end time.Duration // end is never if the outcome is unknown
	hasFailed  bool          // it surely took no effect
	reads      map[string][]string
	element    string   // that it appends...
	appendsTo  []string // ...to these keys
}

const never = time.Duration(math.MaxInt64)

// next reads some lists. Then it appends to them on the condition that they are unchanged, and reads others.
func (l *lists) next(c *simClient, done func()) {
	keys := l.someKeys(2)
	if l.w.rng.IntN(4) == 0 {
		l.single(c, partition.Op{Key: []byte(keys[0])}, func(k *simCall) {
			if k.hasResponse {
				read := listTxn{start: k.start, end: l.w.now, reads: map[string][]string{keys[0]: strings.Fields(textOf(k.record.Value))}}
				l.history = append(l.history, func() listTxn { return read })
			}
			done()
		})
		return
	}
	written := keys[:1+l.w.rng.IntN(2)]
	l.transact(gets(written), false, func(read *simRequest) {
		if l.record(read, "", nil); !read.succeeded() {
			done()
			return
		}
		l.elements++
		lines, element := gets(keys), fmt.Sprint(l.elements)
		for i, res := range read.response.Results {
			lines[i] = put(lines[i].Op.Key, textOf(res.Value)+" "+element, ifUnchanged(res.Stamp))
		}
		l.transact(lines, l.sometimes(), func(r *simRequest) {
			l.record(r, element, written)
			done()
		})
	})
}

func (l *lists) record(r *simRequest, element string, appendsTo []string) {
	end := never
	if r.succeeded() {
		end = r.end
	}
	l.history = append(l.history, func() listTxn {
		t := listTxn{r.start, end, !r.succeeded() && !r.isUnknown(), map[string][]string{}, element, appendsTo}
		for i, line := range r.Lines {
			if line.Get && r.succeeded() {
				t.reads[string(line.Op.Key)] = strings.Fields(textOf(r.response.Results[i].Value))
			}
		}
		return t
	})
}

func (l *lists) check(final []string) error {
	var history []listTxn
	for _, t := range l.history {
		history = append(history, t())
	}
	byKey := map[string][]string{}
	for i, key := range l.keys {
		byKey[key] = strings.Fields(final[i])
	}
	return checkLists(history, byKey)
}

var errCycle = errors.New("lists: not strictly serializable")

// checkLists verifies that the graph of dependencies between the transactions has no cycle.
func checkLists(history []listTxn, final map[string][]string) error {
	writer := map[string]int{} // of each element
	for i, t := range history {
		writer[t.element] = i
		times := 0
		for _, key := range t.appendsTo {
			if slices.Contains(final[key], t.element) {
				times++
			}
		}
		isAll, isNone := times == len(t.appendsTo) && !t.hasFailed, times == 0 && (t.hasFailed || t.end == never)
		if !isAll && !isNone {
			return fmt.Errorf("lists: %+v is in %d of the lists %v", t, times, final)
		}
	}
	before := make([][]int, len(history)) // before[i] must follow i
	edge := func(from, to int) {
		if from != to {
			before[from] = append(before[from], to)
		}
	}
	for _, list := range final {
		for i := 1; i < len(list); i++ {
			edge(writer[list[i-1]], writer[list[i]]) // write-write
		}
	}
	for i, t := range history {
		for key, seen := range t.reads {
			list, n := final[key], len(seen)
			if n > len(list) || !slices.Equal(seen, list[:n]) {
				return fmt.Errorf("lists: %+v has read what %s does not begin with in the end: %v", t, key, list)
			}
			if n > 0 {
				edge(writer[list[n-1]], i) // write-read
			}
			if n < len(list) {
				edge(i, writer[list[n]]) // read-write
			}
		}
		for j := range history {
			if t.end < history[j].start {
				edge(i, j) // real time
			}
		}
	}
	if i := findCycle(before); i >= 0 {
		return fmt.Errorf("%w: %+v is in a cycle; the lists are %v", errCycle, history[i], final)
	}
	return nil
}

// findCycle returns a vertex on a cycle, or -1.
func findCycle(edges [][]int) int {
	isOnPath, isDone := make([]bool, len(edges)), make([]bool, len(edges))
	var visit func(v int) int
	visit = func(v int) int {
		if isDone[v] {
			return -1
		}
		if isOnPath[v] {
			return v
		}
		isOnPath[v] = true
		for _, next := range edges[v] {
			if found := visit(next); found >= 0 {
				return found
			}
		}
		isDone[v] = true
		return -1
	}
	for v := range edges {
		if found := visit(v); found >= 0 {
			return found
		}
	}
	return -1
}

// Each of these anomalies is a cycle only with the kind of edge that its name says.
func TestListCheckerFindsCycles(t *testing.T) {
	type values = map[string][]string
	a, b, both := []string{"a"}, []string{"b"}, []string{"a", "b"}
	for name, c := range map[string]struct {
		history []listTxn
		final   values
	}{
		"write-write": {
			[]listTxn{{element: "1", appendsTo: both}, {element: "2", appendsTo: both}},
			values{"a": {"1", "2"}, "b": {"2", "1"}},
		},
		"write-read": {
			[]listTxn{{element: "1", appendsTo: a, reads: values{"b": {"2"}}}, {element: "2", appendsTo: b, reads: values{"a": {"1"}}}},
			values{"a": {"1"}, "b": {"2"}},
		},
		"read-write": {
			[]listTxn{{element: "1", appendsTo: a, reads: values{"b": nil}}, {element: "2", appendsTo: b, reads: values{"a": nil}}},
			values{"a": {"1"}, "b": {"2"}},
		},
		"real time": {
			[]listTxn{{end: 1, element: "1", appendsTo: a}, {start: 2, end: 3, element: "2", appendsTo: a}},
			values{"a": {"2", "1"}},
		},
	} {
		if err := checkLists(c.history, c.final); !errors.Is(err, errCycle) {
			t.Errorf("%s: got %v, want a cycle", name, err)
		}
	}
}
