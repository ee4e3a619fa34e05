//go:build e2e

package sdk_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestSDKWatchResumesAndAppliesResets breaks the watch twice, and deletes keys meanwhile.
func TestSDKWatchResumesAndAppliesResets(t *testing.T) {
	t.Parallel()
	put := func(partition int, key string) string {
		return fmt.Sprintf(`{"event":"put","partition":%d,"key":%q,"value":"v","etag":"7"}`+"\n", partition, key)
	}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			"200 "+put(1, "a")+put(2, "b")+"BREAK",
			"200 "+put(1, "a")+`{"event":"synced","id":"X-1"}`+"\n"+put(2, "c")+put(2, "c")+`{"event":"delete","partition":2,"key":"c"}`+"\n"+put(2, "d")+
				`{"status":503,"detail":"the node stops"}`+"\n",
			`200 {"event":"reset","partition":1}`+"\n"+put(1, "e")+`{"event":"synced","id":"X-2"}`+"\nHANG")
		watch := d.start(t, target{Nodes: nodes.nodes}, "follow", args{"prefix": ""})
		// Which states show depends on what has arrived. b was deleted before the first one was complete, and a was in
		// the partition that was reset.
		states := []string{`{"a":"v"}`, `{"a":"v","c":"v"}`, `{"a":"v"}`, `{"a":"v","d":"v"}`, `{"d":"v","e":"v"}`}
		expectStates(t, watch, states)
		if want := "a GET /db?watch=true, b GET /db?watch=true, a GET /db?watch=true&since=X-1"; nodes.requests() != want {
			t.Errorf("got the requests %s, want %s", nodes.requests(), want)
		}
	})
}

// TestSDKWatchKeepsKeysAfterInterruptedReset breaks the watch before a partition has been resent in full.
func TestSDKWatchKeepsKeysAfterInterruptedReset(t *testing.T) {
	t.Parallel()
	put := func(key string) string {
		return fmt.Sprintf(`{"event":"put","partition":1,"key":%q,"value":"v","etag":"7"}`+"\n", key)
	}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			"200 "+put("a")+put("b")+`{"event":"synced","id":"X-1"}`+"\n"+`{"event":"reset","partition":1}`+"\n"+put("a")+"BREAK",
			"200 "+put("c")+`{"event":"synced","id":"X-2"}`+"\nHANG")
		watch := d.start(t, target{Nodes: nodes.nodes}, "follow", args{"prefix": ""})
		expectStates(t, watch, []string{`{"a":"v","b":"v"}`, `{"a":"v","b":"v","c":"v"}`})
	})
}

// If the connection ends in the middle of a reset, the caller cannot tell that keys are missing. The client must
// restart the watch and emit another reset.
func TestSDKWatchYieldsEventsAcrossConnections(t *testing.T) {
	t.Parallel()
	const put = `{"event":"put","partition":1,"key":"a","value":"v","etag":"7"}` + "\n"
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		const stops = `{"status":503,"detail":"the node stops"}` + "\n"
		nodes := newFakeCluster(t,
			`200 {"event":"delete","partition":1,"key":"b"}`+"\n"+`{"event":"synced","id":"X-2"}`+"\n"+stops,
			`200 {"event":"reset","partition":1}`+"\n"+stops,
			"200 "+put+"HANG")
		watch := d.start(t, target{Nodes: nodes.nodes}, "watch", args{"since": "X-1"})
		for _, want := range []string{`"delete:b:"`, `"synced:X-2:"`, `"reset::"`, `"reset::"`, `"put:a:v"`} {
			expectStates(t, watch, []string{want})
		}
		if want := "a GET /db?watch=true&since=X-1, b GET /db?watch=true&since=X-2, a GET /db?watch=true"; nodes.requests() != want {
			t.Errorf("got the requests %s, want %s", nodes.requests(), want)
		}
	})
}

// expectStates expects some of these states in order, and at least the last one.
func expectStates(t *testing.T, watch *call, states []string) {
	t.Helper()
	for len(states) > 0 {
		got, end := watch.next(t)
		i := slices.Index(states, got)
		if i < 0 {
			t.Fatalf("got %s %s, want one of %s", got, end, states)
		}
		states = states[i+1:]
	}
}

// TestSDKFollowCoalescesBufferedEvents sends a hundred changes in one write.
func TestSDKFollowCoalescesBufferedEvents(t *testing.T) {
	t.Parallel()
	feed := `200 {"event":"synced","id":"X-1"}` + "\n"
	for i := range 100 {
		feed += fmt.Sprintf(`{"event":"put","partition":1,"key":"k","value":"%d","etag":"%[1]d"}`+"\n", i+1)
	}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		watch := d.start(t, target{Nodes: newFakeCluster(t, feed+"HANG").nodes}, "follow", args{"prefix": ""})
		// net/http may split the write in two, or three.
		for turns, state := 1, ""; state != `{"k":"100"}`; turns++ {
			if state, _ = watch.next(t); turns > 3 {
				t.Fatalf("turn %d shows %s", turns, state)
			}
		}
	})
}

func TestSDKWaitDetectsChangeWithoutETag(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 old", "298 new")
		seen := args{"key": "k", "value": "old", "version": 0, "ttl": nil}
		d.expect(t, target{Nodes: nodes.nodes}, "wait", args{"key": "k", "seen": seen, "timeout": 5}, `{"key":"k","value":"new","version":0,"ttl":null}`)
	})
}

// The Go client has no timeout that a test could shorten, so its test runs in simulated time.
func TestSDKWatchOutlastsOutageLongerThanItsTimeout(t *testing.T) {
	t.Parallel()
	const timeout = time.Second
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, `200 {"event":"synced","id":"X-1"}`+"\n", "BREAK")
		watch := d.start(t, target{Nodes: nodes.nodes, Timeout: timeout.Seconds()}, "follow", args{"prefix": ""})
		watch.await(t, "{}")

		time.Sleep(3 * timeout)
		nodes.setScript(`200 {"event":"put","partition":1,"key":"k","value":"v","etag":"7"}` + "\nHANG")
		watch.await(t, `{"k":"v"}`)
	})
}

// The next connection works, so the watch must report at once: its deadline of 45 s would not notice this outage.
func TestSDKWatchReportsConnectionThatEndsBeforeItHasCaughtUp(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, oldState, "200 ", newState)
		watch := d.start(t, target{Nodes: nodes.nodes}, "track", args{"prefix": "", "events": true})

		for i, want := range []string{"put", "synced", "wait", "put", "synced", "current"} {
			result, end := watch.next(t)
			if !strings.Contains(result, fmt.Sprintf(`"kind":%q`, want)) {
				t.Fatalf("result %d: got %s%s, want the kind %s", i+1, result, end, want)
			}
		}
	})
}
