package loadgen

import "time"

// Tally accumulates the latencies and failures of requests.
type Tally struct {
	Reads, Writes Histogram   // latencies of the requests that got StatusOK
	Failed        map[int]int // number of all other requests, by status
	Err           error       // the last error that broke a connection
}

// Done returns how many requests succeeded.
func (t *Tally) Done() int { return t.Reads.Count() + t.Writes.Count() }

func (t *Tally) Failures() int {
	n := 0
	for _, count := range t.Failed {
		n += count
	}
	return n
}

// Latencies returns the latencies of reads and writes together.
func (t *Tally) Latencies() *Histogram {
	both := t.Reads
	both.Merge(&t.Writes)
	return &both
}

func (t *Tally) add(op Op, status int, latency time.Duration, err error) {
	if err != nil {
		t.Err = err
	}
	switch {
	case status != StatusOK:
		t.fail(status, 1)
	case op == Get:
		t.Reads.Add(latency)
	default:
		t.Writes.Add(latency)
	}
}

func (t *Tally) fail(status, times int) {
	if t.Failed == nil {
		t.Failed = make(map[int]int)
	}
	t.Failed[status] += times
}

func (t *Tally) Merge(other *Tally) {
	t.Reads.Merge(&other.Reads)
	t.Writes.Merge(&other.Writes)
	for status, n := range other.Failed {
		t.fail(status, n)
	}
	if other.Err != nil {
		t.Err = other.Err
	}
}
