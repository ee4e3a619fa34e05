package chaos

import (
	"errors"
	"slices"
	"time"
)

const (
	slowCall = 100 * time.Millisecond
	// reactionTime is how long the cluster and its clients may take to route around a fault.
	reactionTime = 15 * time.Second
	// steadyTime is reactionTime plus time to drain the backlog of writes.
	steadyTime = 20 * time.Second
)

// recording holds the raw observations of one benchmark row. Its methods compute the reported figures.
type recording struct {
	before, during interval // the measured periods before and during the fault
	victim         string   // name of the faulty node, if any
	note           string

	calls    map[string][]callResult  // keyed by kind of client; in a trial, by "client/kind of call"
	ticks    keyTimes                 // when the write of each watched key was acknowledged
	watches  map[string][]keyTimes    // when each watch first saw each key, by kind of client
	statuses map[string][]timedStatus // polled statuses by healthy node, oldest first

	noneReady []time.Time // times at which no node was ready; recorded only for incidents
}

func newRecording() *recording {
	return &recording{
		calls: make(map[string][]callResult), ticks: make(keyTimes),
		watches: make(map[string][]keyTimes), statuses: make(map[string][]timedStatus),
	}
}

// interval is the half-open time range [from, to).
type interval struct{ from, to time.Time }

func (i interval) contains(t time.Time) bool { return !t.Before(i.from) && t.Before(i.to) }
func (i interval) length() time.Duration     { return i.to.Sub(i.from) }

type keyTimes map[string]time.Time

type timedStatus struct {
	clusterStatus
	received   time.Time
	mapChanged bool // the partition map changed since the previous poll
}

type callResult struct {
	call
	due  time.Time
	took time.Duration // measured from the scheduled start, due
	err  error
}

func (c callResult) hasFailed() bool { return c.err != nil }
func (c callResult) isUnknown() bool { return errors.Is(c.err, errUnknown) }
func (c callResult) isSlow() bool    { return c.took > slowCall }

// late returns the period of the fault after reactionTime, when calls should no longer fail or be slow.
func (r *recording) late() interval { return interval{r.during.from.Add(reactionTime), r.during.to} }

// steady returns the period of the fault after steadyTime, when PUT latency should be back to normal.
func (r *recording) steady() interval { return interval{r.during.from.Add(steadyTime), r.during.to} }

// count looks at the calls of client via that were scheduled within the interval. It returns how many satisfy matches,
// and their total number.
func (r *recording) count(via string, in interval, matches func(callResult) bool) (matching, all int) {
	for _, c := range r.calls[via] {
		if !in.contains(c.due) {
			continue
		}
		all++
		if matches(c) {
			matching++
		}
	}
	return matching, all
}

// medianPut returns the median latency of the plain HTTP PUTs scheduled in the interval. A failed PUT counts as
// callDeadline, so that a cluster that rejects everything does not look fast.
func (r *recording) medianPut(in interval) (median time.Duration, ok bool) {
	var times []time.Duration
	for _, c := range r.calls[viaHTTP] {
		if c.hasFailed() {
			c.took = callDeadline
		}
		if c.isPut() && in.contains(c.due) {
			times = append(times, c.took)
		}
	}
	if len(times) == 0 {
		return 0, false
	}

	slices.Sort(times)
	return times[len(times)/2], true
}

// trafficRate returns the throughput of successful background PUTs during the fault, in MB/s.
func (r *recording) trafficRate() float64 {
	failed, all := r.count(viaTraffic, r.during, callResult.hasFailed)
	return float64(all-failed) * trafficValueSize / 1e6 / r.during.length().Seconds()
}

// patientSuccesses summarizes the successful PUTs with the long patientDeadline. It returns the time from an incident's
// event to the first acknowledgement, and the highest latency.
func (r *recording) patientSuccesses() (first, slowest time.Duration, ok bool) {
	var ends []time.Duration
	for _, c := range r.calls[viaPatient] {
		if !c.hasFailed() && r.during.contains(c.due) {
			ends = append(ends, c.due.Sub(r.during.from)+c.took)
			slowest = max(slowest, c.took)
		}
	}
	if len(ends) == 0 {
		return 0, 0, false
	}
	return slices.Min(ends), slowest, true
}

// noneReadyFor returns the total time after an incident's event during which no node was ready.
func (r *recording) noneReadyFor() (total time.Duration) {
	for _, probed := range r.noneReady {
		if r.during.contains(probed) {
			total += probeInterval
		}
	}
	return total
}

// longestPutGap returns the longest time during the fault in which no PUT over plain HTTP was acknowledged.
func (r *recording) longestPutGap() (longest time.Duration) {
	edges := []time.Time{r.during.from, r.during.to}
	for _, c := range r.calls[viaHTTP] {
		if end := c.due.Add(c.took); c.isPut() && !c.hasFailed() && r.during.contains(end) {
			edges = append(edges, end)
		}
	}

	slices.SortFunc(edges, time.Time.Compare)
	for i := 1; i < len(edges); i++ {
		longest = max(longest, edges[i].Sub(edges[i-1]))
	}
	return longest
}

// failingUntil returns the scheduled time of the given client's last failed call, relative to the start of the fault.
func (r *recording) failingUntil(via string) (last time.Duration) {
	for _, c := range r.calls[via] {
		if c.hasFailed() && r.during.contains(c.due) {
			last = max(last, c.due.Sub(r.during.from))
		}
	}
	return last
}

// longestWatchLag returns the longest delay during the fault between a write's acknowledgement and its arrival at one
// of the given client's watches. Measuring gaps between events would overlook a watch that misses only the victim's
// partitions.
func (r *recording) longestWatchLag(via string) (longest time.Duration) {
	for key, written := range r.ticks {
		if !r.during.contains(written) {
			continue
		}
		for _, watch := range r.watches[via] {
			seen, ok := watch[key]
			if !ok || seen.After(r.during.to) {
				seen = r.during.to
			}
			longest = max(longest, seen.Sub(written))
		}
	}
	return longest
}

// detectionTime returns how long it took until every healthy node's status had reported a problem with the victim. byAll
// is false if some node never did.
func (r *recording) detectionTime() (longest time.Duration, byAll bool) {
	for _, statuses := range r.statuses {
		first := slices.IndexFunc(statuses, func(s timedStatus) bool {
			return r.during.contains(s.received) && s.reportsProblemWith(r.victim)
		})
		if first < 0 {
			return 0, false
		}
		longest = max(longest, statuses[first].received.Sub(r.during.from))
	}
	return longest, true
}

// bypasses returns how many times the cluster began to bypass a slow node. Each polled node gives its own count, and
// the highest is returned.
func (r *recording) bypasses() (most int) {
	for _, statuses := range r.statuses {
		count := 0
		var previous []string
		for _, s := range statuses {
			current := s.bypassed()
			for _, name := range current {
				if !slices.Contains(previous, name) {
					count++
				}
			}
			previous = current
		}
		most = max(most, count)
	}
	return most
}

// statusesBefore returns the statuses of all nodes up to a time, in order.
func (r *recording) statusesBefore(end time.Time) (all []timedStatus) {
	for _, statuses := range r.statuses {
		all = append(all, statuses...)
	}
	slices.SortFunc(all, func(a, b timedStatus) int { return a.received.Compare(b.received) })
	return slices.DeleteFunc(all, func(s timedStatus) bool { return !s.received.Before(end) })
}

// mapChanges counts, for each node, the polls during the fault that found a changed partition map. It returns the
// highest count.
func (r *recording) mapChanges() (most int) {
	for _, statuses := range r.statuses {
		count := 0
		for _, s := range statuses {
			if s.mapChanged && r.during.contains(s.received) {
				count++
			}
		}
		most = max(most, count)
	}
	return most
}

// hasStatusDuringFault reports whether any status poll succeeded during the fault.
func (r *recording) hasStatusDuringFault() bool {
	return len(r.statusesBefore(r.during.to)) > len(r.statusesBefore(r.during.from))
}

// underReplicatedFor returns how long some partition lacked a replica during the fault. Each status is assumed to hold
// until the next. Counting statuses instead would understate the time, because a struggling cluster responds to fewer
// polls.
func (r *recording) underReplicatedFor() (total time.Duration) {
	until := r.during.length()
	for _, s := range slices.Backward(r.statusesBefore(r.during.to)) {
		from := max(s.received.Sub(r.during.from), 0)
		if len(s.Lacking) > 0 {
			total += until - from
		}
		until = from
	}
	return total
}

// otherSlowNodes returns the nodes other than the victim that any status reported as slow.
func (r *recording) otherSlowNodes() []string {
	var slowNodes []string
	for _, statuses := range r.statuses {
		for _, s := range statuses {
			slowNodes = append(slowNodes, s.slowNodes()...)
		}
	}
	slices.Sort(slowNodes)
	return slices.DeleteFunc(slices.Compact(slowNodes), func(name string) bool { return name == r.victim })
}
