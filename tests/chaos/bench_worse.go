package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// worseFactor is the minimum ratio of the current figure to the release's figure that counts as worse.
const worseFactor = 1.5

// measure is a measured quantity for which lower is better.
type measure struct {
	name  string
	floor float64 // smaller absolute differences are ignored as noise
}

var (
	failedCalls     = measure{"failed or unfinished", 10}
	unknownOutcomes = measure{"unknown outcomes", 10}
	megabytes       = measure{"MB", 2}

	// meanLatency reveals stalls. Its floor is high because their length varies by a second or two.
	meanLatency = measure{"ms, mean", 500}
	// finalLatency is the 75th percentile of latency in the last third of the fault. It reveals lasting effects of a
	// failover, such as staying on a distant node. Over the whole fault, this percentile would jump whenever a stall
	// delayed just over a quarter of the calls.
	finalLatency = measure{"ms, at the end", 30}
)

// figure identifies one number in the results, such as the mean latency of the Go client's gets.
type figure struct {
	row string
	measure
}

// figures holds the results of one version in one run.
type figures map[figure]float64

// addCalls computes and adds the figures for one row. An unfinished call counts with its elapsed time.
func (f figures) addCalls(row string, calls []callResult, lastThird interval) {
	if len(calls) == 0 {
		return
	}

	var failed, unknown, total float64
	var lastTimes []float64
	for _, c := range calls {
		if c.hasFailed() {
			failed++
		}
		if c.isUnknown() {
			unknown++
		}

		took := float64(c.took) / float64(time.Millisecond)
		total += took
		if lastThird.contains(c.due) {
			lastTimes = append(lastTimes, took)
		}
	}

	f[figure{row, failedCalls}] = failed
	f[figure{row, unknownOutcomes}] = unknown
	f[figure{row, meanLatency}] = total / float64(len(calls))
	if len(lastTimes) > 0 {
		slices.Sort(lastTimes)
		f[figure{row, finalLatency}] = lastTimes[len(lastTimes)*3/4]
	}
}

// figures computes the results for the calls and watched writes made during the fault. A key that a watch never
// received counts as delayed until end.
func (r *recording) figures(end time.Time) figures {
	f := make(figures)
	lastThird := interval{r.during.to.Add(-r.during.length() / 3), r.during.to}
	for via, calls := range r.calls {
		due := slices.DeleteFunc(slices.Clone(calls), func(c callResult) bool { return !r.during.contains(c.due) })
		f.addCalls(via, due, lastThird)
	}
	for via, watches := range r.watches {
		f.addCalls(via+"/"+watchKind, r.deliveries(watches, end), lastThird)
	}
	return f
}

// deliveries represents watch events as calls, one for each watch and each key written during the fault. The latency is
// the time from the write until the watch received the key.
func (r *recording) deliveries(watches []keyTimes, end time.Time) (calls []callResult) {
	for key, written := range r.ticks {
		if !r.during.contains(written) {
			continue
		}
		for _, watch := range watches {
			if seen, ok := watch[key]; ok {
				calls = append(calls, callResult{due: written, took: max(seen.Sub(written), 0)})
			} else {
				calls = append(calls, callResult{due: written, took: end.Sub(written), err: errUnfinished})
			}
		}
	}
	return calls
}

// comparison holds the results of one run of the release and one run of the current code.
type comparison struct{ release, today figures }

func (c comparison) isWorse(f figure) bool {
	release, today := c.release[f], c.today[f]
	return today >= worseFactor*release && today-release >= f.floor
}

// worseInAll returns the figures that were worse in every run, sorted.
func worseInAll(runs ...comparison) []figure { return worseInAtLeast(len(runs), runs) }

// worseInAtLeast returns the figures that were worse in at least count runs, sorted.
func worseInAtLeast(count int, runs []comparison) []figure {
	timesWorse := make(map[figure]int)
	selected := make(figures)
	for _, c := range runs {
		for f, value := range c.today {
			if !c.isWorse(f) {
				continue
			}
			timesWorse[f]++
			if timesWorse[f] >= count {
				selected[f] = value
			}
		}
	}
	return selected.sorted()
}

const (
	// confirmingRuns is the number of runs in which a figure must be worse than the release's to count as a regression.
	// A figure that depends on a race is worse in up to a quarter of all runs, and there are thousands of figures, so
	// one rerun is not enough.
	confirmingRuns = 4

	// suspectRuns is the number of runs in which a figure must be worse than the release's to be listed as a possible
	// regression.
	suspectRuns = 2
)

// findRegressions returns the confirmed regressions in the runs of one trial, and the suspects: figures that were worse
// repeatedly, but not often enough to rule out noise.
func findRegressions(runs []comparison) (confirmed, suspects []figure) {
	confirmed = worseInAtLeast(confirmingRuns, runs)
	suspects = slices.DeleteFunc(worseInAtLeast(suspectRuns, runs), func(f figure) bool { return slices.Contains(confirmed, f) })
	return confirmed, suspects
}

func (f figures) sorted() []figure {
	return slices.SortedFunc(maps.Keys(f), func(a, b figure) int {
		return cmp.Or(strings.Compare(a.row, b.row), strings.Compare(a.name, b.name))
	})
}

func worseHeader() string {
	return tableLine("row", "measure", "release", "today") + tableLine("---", "---", "---", "---")
}

// line formats f as a line of the results table, listing its value in each run.
func (f figure) line(rowPrefix string, comparisons ...comparison) string {
	var release, today []string
	for _, c := range comparisons {
		release = append(release, fmt.Sprintf("%.0f", c.release[f]))
		today = append(today, fmt.Sprintf("%.0f", c.today[f]))
	}
	return tableLine(rowPrefix+f.row, f.name, strings.Join(release, ", "), strings.Join(today, ", "))
}
