package replica

import "time"

type event struct {
	at  time.Duration
	seq int
	fn  func()
}

func (e *event) before(other *event) bool {
	return e.at < other.at || e.at == other.at && e.seq < other.seq
}

// eventQueue is a min-heap of events. It avoids container/heap, which would take a sixth of the simulation's run time.
type eventQueue []event

func (q *eventQueue) push(e event) {
	*q = append(*q, e)
	all, i := *q, len(*q)-1
	for ; i > 0 && e.before(&all[(i-1)/2]); i = (i - 1) / 2 {
		all[i] = all[(i-1)/2]
	}
	all[i] = e
}

func (q *eventQueue) pop() event {
	all, n := *q, len(*q)-1
	next, last, i := all[0], all[n], 0
	for child := 1; child < n; i, child = child, 2*child+1 {
		if child+1 < n && all[child+1].before(&all[child]) {
			child++
		}
		if !all[child].before(&last) {
			break
		}
		all[i] = all[child]
	}
	all[i], *q = last, all[:n]
	return next
}
