package lincheck

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// List-append checks strict serializability without a search, as Elle does (Kingsbury and Alvaro, 2020).
//
// Each key holds a list. A client reads some lists, and appends a new element to them on condition that they are
// unchanged. So every value has one writer, and the history says which value it replaced. That gives the dependencies
// between transactions, and a serial order exists if and only if they have no cycle.

const (
	// maxListLength is how many elements a list keeps. Older ones are dropped, so that a long run needs no new keys.
	maxListLength = 4
	// maxListOps is the number of keys in the largest transaction.
	maxListOps = 4
)

// Lists is the list-append workload with its history. It is safe for concurrent use.
type Lists struct {
	keys        []string
	start       time.Time
	lastElement atomic.Int64

	mu      sync.Mutex
	history []*Txn
}

// NewLists returns a workload on count keys with a prefix. They must have no value yet.
func NewLists(prefix string, count int) *Lists {
	l := &Lists{start: time.Now()}
	for i := range count {
		l.keys = append(l.keys, prefix+strconv.Itoa(i))
	}
	return l
}

func (l *Lists) Keys() []string { return slices.Clone(l.keys) }

// Step reads some random lists, in one transaction or one by one. Then it usually updates them.
func (l *Lists) Step(rng *rand.Rand, execute Executor) {
	keys := l.Keys()
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	keys = keys[:1+rng.IntN(min(maxListOps, len(keys)))]

	reads := []*Txn{ReadAll(keys...)}
	if rng.IntN(2) == 0 {
		reads = nil
		for _, key := range keys {
			reads = append(reads, Get(key))
		}
	}

	var lists []Value
	for _, read := range reads {
		l.Execute(read, execute)
		if read.Status != Committed {
			return
		}
		lists = append(lists, read.Results...)
	}

	if rng.IntN(4) > 0 {
		l.Execute(l.update(rng, keys, lists), execute)
	}
}

// Rush reads all lists, and then updates each in a transaction of its own, all at once. Every transaction also uses the
// list that sorts last. If execute sends them to one node, that list is a hot key there, and decides the transactions.
func (l *Lists) Rush(rng *rand.Rand, execute Executor) {
	read := ReadAll(slices.Sorted(slices.Values(l.keys))...)
	l.Execute(read, execute)
	if read.Status != Committed {
		return
	}

	var all sync.WaitGroup
	hot := len(read.Ops) - 1
	for i := range hot {
		t := l.update(rng, []string{read.Ops[i].Key, read.Ops[hot].Key}, []Value{read.Results[i], read.Results[hot]})
		all.Go(func() { l.Execute(t, execute) })
	}
	all.Wait()
}

// update returns a transaction that appends to the first list, and randomly appends to, checks or reads each other
// list.
func (l *Lists) update(rng *rand.Rand, keys []string, lists []Value) *Txn {
	t := ReadAll(keys...)
	element := strconv.FormatInt(l.lastElement.Add(1), 10)
	for i := range t.Ops {
		switch op, dice := &t.Ops[i], rng.IntN(4); {
		case i == 0 || dice < 2:
			elements := append(strings.Fields(lists[i].Text), element)
			op.Kind = Write
			op.Value = strings.Join(elements[max(0, len(elements)-maxListLength):], " ")
			op.If = &lists[i]
		case dice == 2:
			op.If = &lists[i]
		}
	}
	return t
}

// Execute executes a transaction on the lists, and records it.
func (l *Lists) Execute(t *Txn, execute Executor) {
	if t.Run(execute, l.start); t.Status == Committed || t.Writes() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.history = append(l.history, t)
	}
}

// History returns the transactions so far, except for reads that failed.
func (l *Lists) History() []*Txn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.history)
}

// Check returns an error that explains the first anomaly, or nil if the history is strictly serializable. It takes
// O(n log n) time. No transaction may be in flight.
func (l *Lists) Check() error { return CheckLists(l.History()) }

type listVersion struct{ key, text string }

// CheckLists returns an error unless a history of list-append transactions is strictly serializable.
func CheckLists(history []*Txn) error {
	txns, err := effective(history)
	if err != nil {
		return err
	}

	writer, replacer := make(map[listVersion]int), make(map[listVersion]int) // indexes of txns
	for i, t := range txns {
		for _, op := range t.Ops {
			if op.Kind != Write {
				continue
			}
			old := listVersion{op.Key, op.If.Text}
			if other, ok := replacer[old]; ok {
				return fmt.Errorf("lost update: two transactions replaced the same value of %s:\n%v\n%v", op.Key, txns[other], t)
			}
			writer[listVersion{op.Key, op.Value}] = i
			replacer[old] = i
		}
	}

	g := newGraph(txns)
	for i, t := range txns {
		for j, op := range t.Ops {
			text, ok := t.observed(j)
			if !ok {
				continue
			}

			seen := listVersion{op.Key, text}
			kind := writeRead
			if op.Kind == Write {
				kind = writeWrite
			} else if next, ok := replacer[seen]; ok {
				g.add(i, next, readWrite)
			}
			if previous, ok := writer[seen]; ok {
				g.add(previous, i, kind)
			}
		}
	}
	return g.checkAcyclic()
}

// effective returns the transactions known to have taken effect: those that committed, and those with an unknown
// outcome whose writes were read. It fails if a read returned a value that no such transaction wrote.
func effective(history []*Txn) ([]*Txn, error) {
	writer := make(map[listVersion]*Txn)
	for _, t := range history {
		for _, op := range t.Ops {
			if op.Kind == Write {
				writer[listVersion{op.Key, op.Value}] = t
			}
		}
	}

	shown := make(map[*Txn]bool)
	for _, t := range history {
		for i, op := range t.Ops {
			text, _ := t.observed(i)
			switch w := writer[listVersion{op.Key, text}]; {
			case text == "" || op.If != nil: // the value of a condition comes from an earlier read
			case w == nil:
				return nil, fmt.Errorf("garbage read: no transaction wrote this value of %s:\n%v", op.Key, t)
			case w.Status == Failed || w.Status == Refused:
				return nil, fmt.Errorf("aborted read: this value of %s is from a transaction that must have no effect:\n%v\n%v", op.Key, w, t)
			default:
				shown[w] = true
			}
		}
	}

	return slices.DeleteFunc(slices.Clone(history), func(t *Txn) bool { return t.Status != Committed && !shown[t] }), nil
}
