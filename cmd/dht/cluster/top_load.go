package cluster

import (
	"cmp"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi"
)

// workload is the load of one or more nodes between two reports.
type workload struct {
	known         bool
	reads, writes requestLoad
}

type requestLoad struct {
	rate, failed float64  // per second
	buckets      []uint64 // request counts, for the bounds in status.Status.Latencies
}

// loadSince returns a node's load since an earlier status. It is unknown after a restart or without a new report.
func loadSince(before *status.Status, n *status.NodeStatus) workload {
	prev := findReport(before, n.ID)
	if n.NodeReport == nil || prev == nil || !prev.Started.Equal(n.Started) || !n.At.After(prev.At) {
		return workload{}
	}

	since := func(kind string) requestLoad {
		now := cmp.Or(n.Requests[kind], new(httpapi.Load))
		then := cmp.Or(prev.Requests[kind], new(httpapi.Load))
		seconds := n.At.Sub(prev.At).Seconds()
		l := requestLoad{
			rate:   float64(now.Requests-then.Requests) / seconds,
			failed: float64(now.Failed-then.Failed) / seconds,
		}
		for i, count := range now.Buckets {
			if i < len(then.Buckets) {
				count -= then.Buckets[i]
			}
			l.buckets = append(l.buckets, count)
		}
		return l
	}

	return workload{known: true, reads: since("read"), writes: since("write")}
}

// add adds the load of another node. The sum is known only if both are, or it would look too small.
func (l *workload) add(other *workload) {
	l.known = l.known && other.known
	l.reads.add(&other.reads)
	l.writes.add(&other.writes)
}

func (l *requestLoad) add(other *requestLoad) {
	l.rate += other.rate
	l.failed += other.failed
	for i, count := range other.buckets {
		if i == len(l.buckets) {
			l.buckets = append(l.buckets, 0)
		}
		l.buckets[i] += count
	}
}

// columns formats the load as tab-separated cells.
func (l *workload) columns(latencies []float64) string {
	if !l.known {
		return "-\t-\t-\t-\t-"
	}
	return fmt.Sprintf("%.0f\t%s\t%.0f\t%s\t%.0f",
		l.reads.rate, l.reads.p99(latencies), l.writes.rate, l.writes.p99(latencies), l.reads.failed+l.writes.failed)
}

// p99 formats the upper bound of the bucket that contains the 99th percentile.
func (l *requestLoad) p99(latencies []float64) string {
	all := uint64(0)
	for _, count := range l.buckets {
		all += count
	}
	if all == 0 {
		return "-"
	}

	below := uint64(0)
	for i, limit := range latencies {
		below += l.buckets[i]
		if 100*below >= 99*all {
			return "<" + time.Duration(limit*float64(time.Second)).String()
		}
	}
	return "longer"
}
