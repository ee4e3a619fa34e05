package storage_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// queue is an indexed store with numbered jobs, and its model.
type queue struct {
	*storage.Store
	t      *testing.T
	slot   storage.Slot
	order  storage.Order // of its scans
	exists []bool        // by job
}

func newQueue(t *testing.T, jobs int) *queue {
	m := newMeasured(t)
	buildIndex(t, m.Store)
	return &queue{Store: m.Store, t: t, slot: m.slots[0], exists: make([]bool, jobs)}
}

// set writes or deletes the jobs in [from, to).
func (q *queue) set(from, to int, exists bool) {
	commit(q.t, q.Store, func(b *storage.Batch) {
		for i := from; i < min(to, len(q.exists)); i++ {
			b.Put(q.slot, partition.KeyState{Key: nthKey("q/", i), Found: exists})
			q.exists[i] = exists
		}
	})
}

// scan compares the first jobs in [from, to) with the model, and returns Pebble's steps.
func (q *queue) scan(from, to, limit int) (steps uint64) {
	q.t.Helper()
	var got, want []string
	for i := from; i < min(to, len(q.exists)); i++ {
		if q.exists[i] {
			want = append(want, string(nthKey("q/", i)))
		}
	}
	if q.order == storage.Descending {
		slices.Reverse(want)
	}
	want = want[:min(limit, len(want))]

	before := q.IndexSteps()
	must(q.t, q.IndexedKeys(1, nthKey("q/", from), nthKey("q/", to), q.order, func(key []byte, _ storage.Slot, _ bool) bool {
		got = append(got, string(key))
		return len(got) < limit
	}))

	if !slices.Equal(got, want) {
		q.t.Fatalf("from %d to %d: got %q, want %q", from, to, got, want)
	}
	return q.IndexSteps() - before
}

func TestScanStaysCheapOverDeletedKeysInQueueWorkload(t *testing.T) {
	const jobs, batch, maxMeanSteps = 3000, 10, 300
	for name, c := range map[string]struct {
		stuck   []int
		backlog int
		retried bool // the first job is written again and again
	}{
		"none stuck":    {backlog: 20},
		"first stuck":   {backlog: 20, stuck: []int{0}},
		"several stuck": {backlog: 20, stuck: []int{0, 500, 1000}},
		"no backlog":    {stuck: []int{0}},
		"first retried": {backlog: 20, retried: true},
	} {
		q := newQueue(t, jobs)
		var steps uint64
		for i := 0; i < jobs; i += batch {
			q.set(i, i+batch+c.backlog, true)
			q.set(i, i+batch, false)
			if slices.Contains(c.stuck, i) {
				q.set(i, i+1, true)
			}
			if c.retried {
				q.set(0, 1, false)
				q.set(0, 1, true)
			}
			steps += q.scan(0, jobs, 5)
		}

		mean := steps / (jobs / batch)
		if mean > maxMeanSteps {
			t.Errorf("%s: a scan takes %d steps, want at most %d", name, mean, maxMeanSteps)
		}
	}
}

func TestScansOverDeletedRangesMatchModel(t *testing.T) {
	const jobs = 600
	r := rand.New(rand.NewPCG(1, 2))
	q := newQueue(t, jobs)
	for step := range 400 {
		from := r.IntN(jobs)
		if r.IntN(3) == 0 {
			q.set(from, from+r.IntN(200), false)
		} else {
			q.set(from, from+1+r.IntN(2), true)
		}
		if step%150 == 0 {
			must(t, q.Flush())
		}

		q.order = storage.Order(r.IntN(2))
		from = r.IntN(jobs)
		q.scan(from, from+1+r.IntN(jobs), 1+r.IntN(10))
		q.scan(0, jobs, jobs)
	}
}

func TestDescendingScanSkipsDeletedKeys(t *testing.T) {
	const jobs, maxSteps = 3000, 50
	q := newQueue(t, jobs)
	q.order = storage.Descending
	q.set(0, jobs, true)
	q.set(100, jobs-2, false)

	q.scan(0, jobs, 20)
	if steps := q.scan(0, jobs, 20); steps > maxSteps {
		t.Errorf("the second scan takes %d steps, want at most %d", steps, maxSteps)
	}
}
