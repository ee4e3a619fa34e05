package httpapi_test

import (
	"context"
	"encoding/json"
	"testing"

	"pipelinedht/partition"
)

const fakeTime partition.Time = 1_800_000_000_000_000

func (t *fakeTable) Time(context.Context) (partition.Time, error) { return fakeTime, nil }

func TestClockIsShownAndNeverCached(t *testing.T) {
	a := startWith(t, setup{}).do(t, "GET", "/dht/clock", "")

	var reading struct{ Microseconds partition.Time }
	if err := json.Unmarshal([]byte(a.body), &reading); err != nil || reading.Microseconds != fakeTime {
		t.Errorf("got %d %q, want the time %d", a.status, a.body, fakeTime)
	}
	if got := a.header.Get("Cache-Control"); got != "no-store" {
		t.Errorf("got Cache-Control %q, want no-store", got)
	}
}
