package replica

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/lincheck"
)

// lists is the list-append workload, which package lincheck explains and checks.
type lists struct {
	*simTxns
	history  []func() *lincheck.Txn // evaluated at the end, because a retry may still get a response
	elements int
}

// next reads some lists. Then it appends to them on the condition that they are unchanged, and reads others.
func (l *lists) next(c *simClient, done func()) {
	keys := l.someKeys(2)
	if l.w.rng.IntN(4) == 0 {
		l.single(c, partition.Op{Key: []byte(keys[0])}, func(k *simCall) {
			if k.hasResponse {
				l.recordRead(k.start, keys[:1], textOf(k.record.Value))
			}
			done()
		})
		return
	}

	written := keys[:1+l.w.rng.IntN(2)]
	l.transact(gets(written), false, func(read *simRequest) {
		l.record(read, lincheck.ReadAll(written...))
		if !read.succeeded() {
			done()
			return
		}

		l.elements++
		lines := gets(keys)
		update := lincheck.ReadAll(keys...)
		for i, res := range read.response.Results {
			old := textOf(res.Value)
			longer := fmt.Sprintf("%s %d", old, l.elements)
			lines[i] = put(lines[i].Op.Key, longer, ifUnchanged(res.Timestamp))
			update.Ops[i] = lincheck.Op{Kind: lincheck.Write, Key: keys[i], Value: longer, If: &lincheck.Value{Text: old}}
		}

		l.transact(lines, l.sometimes(), func(r *simRequest) {
			l.record(r, update)
			done()
		})
	})
}

// record adds request r to the history. t describes its operations for the checker, and gets its outcome when the run
// ends.
func (l *lists) record(r *simRequest, t *lincheck.Txn) {
	t.Called = r.start
	l.history = append(l.history, func() *lincheck.Txn {
		t.Returned = r.end
		if !r.wasAnswered {
			t.Returned = l.w.now - 1 // a retry may have committed at any time before the final read
		}
		switch {
		case r.succeeded():
			t.Status = lincheck.Committed
			for _, res := range r.response.Results {
				t.Results = append(t.Results, lincheck.Value{Text: textOf(res.Value)})
			}
		case r.isUnknown():
			t.Status = lincheck.Unknown
		default:
			t.Status = lincheck.Failed
		}
		return t
	})
}

// recordRead records a read that has just returned the given lists.
func (l *lists) recordRead(start time.Duration, keys []string, texts ...string) {
	t := lincheck.ReadAll(keys...)
	t.Status = lincheck.Committed
	t.Called = start
	t.Returned = l.w.now
	for _, text := range texts {
		t.Results = append(t.Results, lincheck.Value{Text: text})
	}
	l.history = append(l.history, func() *lincheck.Txn { return t })
}

// check ends the history with a read of the final lists, which must have every committed append.
func (l *lists) check(final []string) error {
	l.recordRead(l.w.now, l.keys, final...)
	var history []*lincheck.Txn
	for _, evaluate := range l.history {
		history = append(history, evaluate())
	}
	if err := lincheck.CheckLists(history); err != nil {
		return fmt.Errorf("lists: %w", err)
	}
	return nil
}
