package chaos

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// atSecond returns a time relative to the start of the fault in emptyRecording.
func atSecond(s float64) time.Time {
	return time.Unix(1000, 0).Add(time.Duration(s * float64(time.Second)))
}

// emptyRecording returns a recording with no observations, for a 25 s fault on peer1.
func emptyRecording() *recording {
	r := newRecording()
	r.before = interval{atSecond(-3), atSecond(0)}
	r.during = interval{atSecond(0), atSecond(25)}
	r.victim = "peer1"
	return r
}

func statusAt(t *testing.T, second float64, text string) timedStatus {
	t.Helper()
	s := timedStatus{received: atSecond(second)}
	harness.Must(t, json.Unmarshal([]byte(text), &s.clusterStatus))
	return s
}

func TestResultsCountCallsByScheduledStartTime(t *testing.T) {
	put := call{size: 1}
	timeout := context.DeadlineExceeded
	r := emptyRecording()
	r.calls[viaHTTP] = []callResult{
		{put, atSecond(-4), time.Second, timeout}, // in the warm-up
		{put, atSecond(-2), slowCall, nil},
		{put, atSecond(-1), 2 * time.Second, nil}, // the PUT gap starts when this call returns
		{call{}, atSecond(5), 0, nil},             // a GET does not end the gap
		{put, atSecond(14), 2 * time.Second, timeout},
		{put, atSecond(20), 0, nil},
		{put, atSecond(17), time.Second, nil},
		{put, atSecond(25), time.Second, timeout}, // after the fault
	}
	r.calls[viaPython] = []callResult{{put, atSecond(15), 0, timeout}}
	row := benchRow{system: system{name: "current"}, nodes: 3, machineFault: &hungReads, role: "leader"}

	got := row.line(r)

	want := "| current | 3 | hung reads | leader | 25/100 | 50/0 | 0/100 | 50/0 | 50/- | 2000.0 | 0.0 | 0.0 | 17.0 | 14.0/15.0 | -/- | - | - | - | - |  |  |\n"
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestWriteOutageLastsUntilFaultEndsIfPutsNeverRecover(t *testing.T) {
	r := emptyRecording()
	r.calls[viaHTTP] = []callResult{{size: 1, due: atSecond(1)}}
	if got := r.longestPutGap(); got != 24*time.Second {
		t.Errorf("got %v, want 24s", got)
	}
}

func TestPercentDoesNotRoundOneFailureToZero(t *testing.T) {
	if got := percent(1, 40_000); got != "0.0025" {
		t.Errorf("got %s, want 0.0025", got)
	}
}

func TestWatchLagIsLongestDelayOfAnyKey(t *testing.T) {
	r := emptyRecording()
	r.ticks = keyTimes{"early": atSecond(-1), "a": atSecond(1), "b": atSecond(2)}
	prompt := keyTimes{"a": atSecond(0.5), "b": atSecond(2)}
	r.watches[viaGo] = []keyTimes{prompt}
	r.watches[viaPython] = []keyTimes{prompt, {"a": atSecond(8), "b": atSecond(2)}}
	r.watches[viaJavaScript] = []keyTimes{{"a": atSecond(1)}}

	for via, want := range map[string]string{viaGo: "0", viaPython: "7.0", viaJavaScript: "23.0"} {
		if got := r.watchLagFigure(via); got != want {
			t.Errorf("%s: got %s, want %s", via, got, want)
		}
	}
}

func TestFaultIsDetectedOnceEveryHealthyNodeReportsVictim(t *testing.T) {
	const sick = `{"sick":[{"node":"peer1"}]}`
	for status, want := range map[string]string{
		sick: "7.0",
		`{"sick":[{"node":"peer2","peer":"peer1"}]}`:                   "7.0",
		`{"nodes":[{"name":"peer1","state":"down","answers":true}]}`:   "7.0",
		`{"nodes":[{"name":"peer1","state":"up","answers":false}]}`:    "7.0",
		`{"nodes":[{"name":"peer1","answers":true,"slow":"disk"}]}`:    "7.0",
		`{"reasons":["peer1's disk hangs"]}`:                           "7.0",
		`{"reasons":["peer10 is down"]}`:                               "never",
		`{"nodes":[{"name":"peer1","answers":true},{"name":"peer2"}]}`: "never",
	} {
		r := emptyRecording()
		r.statuses["peer2"] = []timedStatus{statusAt(t, 2, sick), statusAt(t, 9, sick)}
		r.statuses["peer3"] = []timedStatus{statusAt(t, -1, sick), statusAt(t, 3, `{}`), statusAt(t, 7, status)}

		if got := r.detectionCell(); got != want {
			t.Errorf("%s: got %s, want %s", status, got, want)
		}
	}
}

func TestSlowNodeBypassCountsOnceAcrossStatusPolls(t *testing.T) {
	bypassed := statusAt(t, 1, `{"sick":[{"node":"peer1","bypassed":true}]}`)
	suspected := statusAt(t, 1, `{"sick":[{"node":"peer1"},{"node":"peer3"}]}`)
	r := emptyRecording()
	r.statuses["peer2"] = []timedStatus{suspected, bypassed, bypassed, suspected, bypassed}
	r.statuses["peer3"] = []timedStatus{bypassed}

	if got := r.bypasses(); got != 2 {
		t.Errorf("got %d bypasses, want 2", got)
	}
	if got := r.otherSlowNodes(); len(got) != 1 || got[0] != "peer3" {
		t.Errorf("others blamed: got %v, want peer3", got)
	}
}

func TestRejectedPutsDoNotLowerMedianLatency(t *testing.T) {
	refused := callResult{call{size: 1}, atSecond(21), 0, context.Canceled}
	r := emptyRecording()
	r.calls[viaHTTP] = []callResult{refused, {call{size: 1}, atSecond(22), time.Millisecond, nil}, refused}

	if got, _ := r.medianPut(r.steady()); got != callDeadline {
		t.Errorf("got %v, want %v", got, callDeadline)
	}
}

func TestBenchmarkIgnoresMapChangesAndMissingReplicasBeforeFault(t *testing.T) {
	r := emptyRecording()
	r.statuses["peer2"] = []timedStatus{
		statusAt(t, -1, `{"lacking":{"1":3}}`),
		statusAt(t, 20, `{"lacking":{"1":9}}`),
		statusAt(t, 26, `{}`),
	}
	r.statuses["peer3"] = []timedStatus{statusAt(t, -2, `{}`), statusAt(t, 2, `{"lacking":{}}`)}
	for i := range r.statuses["peer2"] {
		r.statuses["peer2"][i].mapChanged = true
	}

	if got := r.mapChanges(); got != 1 {
		t.Errorf("got %d changes of the map, want 1", got)
	}
	if got := r.underReplicatedFor(); got != 7*time.Second {
		t.Errorf("a replica short for %v, want 7s", got)
	}
}

func TestRecoveryTimesExcludeCallsBeforeIncident(t *testing.T) {
	put := call{size: 1}
	r := emptyRecording()
	r.calls[viaPatient] = []callResult{
		{put, atSecond(-1), time.Second, nil},
		{put, atSecond(1), 6 * time.Second, nil},
		{put, atSecond(2), 0, context.Canceled},
		{put, atSecond(3), time.Second, nil},
	}
	r.noneReady = []time.Time{atSecond(1), atSecond(9), atSecond(26)}

	got := benchRow{incident: &incidents[0]}.line(r)

	want := "first success after 4.0 s, slowest 6.0 s, fail until 2.0 s; no node ready for 0.2 s"
	if !strings.Contains(got, want) {
		t.Errorf("got %swant %s", got, want)
	}
}
