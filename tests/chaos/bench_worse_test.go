package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestRegressionMustReachRelativeAndAbsoluteThresholds(t *testing.T) {
	for _, c := range []struct {
		measure        measure
		release, today float64
		want           bool
	}{
		{failedCalls, 100, 150, true},
		{failedCalls, 100, 149, false},
		{failedCalls, 150, 100, false},
		{failedCalls, 0, 0, false},
		{failedCalls, 0, 9, false},
		{failedCalls, 0, 10, true},
		{unknownOutcomes, 2, 8, false},
		{finalLatency, 2, 20, false},
		{finalLatency, 20, 85, true},
		{meanLatency, 100, 400, false},
		{meanLatency, 2000, 12000, true},
		{megabytes, 0.1, 1, false},
		{megabytes, 5, 77, true},
	} {
		f := figure{"row", c.measure}
		if got := (comparison{figures{f: c.release}, figures{f: c.today}}).isWorse(f); got != c.want {
			t.Errorf("%s, %v in the release and %v today: got worse=%t, want %t", f.name, c.release, c.today, got, c.want)
		}
	}
}

func TestRerunConfirmsRegressionOnlyIfSameMetricIsWorse(t *testing.T) {
	both, once := figure{"Go/put", failedCalls}, figure{"Go/get", failedCalls}
	onlyInRerun := figure{"Go/get", unknownOutcomes}
	release := figures{both: 1, once: 2, onlyInRerun: 3}
	first := comparison{release, figures{both: 50, once: 50, onlyInRerun: 3}}
	rerun := comparison{release, figures{both: 60, once: 2, onlyInRerun: 50}}

	if got, want := worseInAll(first), []figure{once, both}; !slices.Equal(got, want) {
		t.Errorf("the first run: got %v, want %v", got, want)
	}
	if got, want := worseInAll(first, rerun), []figure{both}; !slices.Equal(got, want) {
		t.Errorf("with the rerun: got %v, want %v", got, want)
	}
	if got, want := both.line("burst/", first, rerun), "| burst/Go/put | failed or unfinished | 1, 1 | 50, 60 |\n"; got != want {
		t.Errorf("got the line %q, want %q", got, want)
	}
}

func TestMetricWorseInTwoOrThreeRunsIsOnlySuspectedRegression(t *testing.T) {
	always, first, last := figure{"always", failedCalls}, figure{"first three", failedCalls}, figure{"last two", failedCalls}
	once := figure{"once", failedCalls}
	runs := []comparison{
		{today: figures{always: 50, first: 50, once: 50}},
		{today: figures{always: 50, first: 50, once: 0}},
		{today: figures{always: 50, first: 50, last: 50}},
		{today: figures{always: 50, first: 0, last: 50}},
	}

	for count, want := range map[int]struct{ confirmed, suspects []figure }{
		0: {},
		1: {},
		3: {suspects: []figure{always, first}},
		4: {confirmed: []figure{always}, suspects: []figure{first, last}},
	} {
		confirmed, suspects := findRegressions(runs[:count])
		if !slices.Equal(confirmed, want.confirmed) || !slices.Equal(suspects, want.suspects) {
			t.Errorf("after %d runs: got regressions %v and suspects %v, want %+v", count, confirmed, suspects, want)
		}
	}
}

func TestBenchmarkCountsOnlyCallsScheduledDuringFault(t *testing.T) {
	r := emptyRecording()
	r.calls["Go/put"] = []callResult{
		{due: atSecond(-1), took: time.Minute, err: errUnknown},
		{due: atSecond(1), took: 10 * time.Millisecond},
		{due: atSecond(2), took: 20 * time.Millisecond},
		{due: atSecond(3), took: 970 * time.Millisecond, err: fmt.Errorf("%w: reset", errUnknown)},
		{due: atSecond(4), took: 2 * time.Second, err: context.DeadlineExceeded},
		{due: atSecond(21), took: 7 * time.Second, err: errUnfinished},
		{due: atSecond(26), took: 2 * time.Second, err: errUnfinished},
	}
	r.ticks = keyTimes{"early": atSecond(-1), "a": atSecond(10), "b": atSecond(20)}
	r.watches["Go"] = []keyTimes{
		{"a": atSecond(9), "b": atSecond(21)}, // an event may overtake the acknowledgement
		{"a": atSecond(13)},
	}

	want := figures{
		{"Go/put", failedCalls}: 3, {"Go/put", unknownOutcomes}: 1, {"Go/put", finalLatency}: 7000, {"Go/put", meanLatency}: 2000,
		{"Go/watch", failedCalls}: 1, {"Go/watch", unknownOutcomes}: 0, {"Go/watch", finalLatency}: 8000, {"Go/watch", meanLatency}: 3000,
	}
	if got := r.figures(atSecond(28)); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
