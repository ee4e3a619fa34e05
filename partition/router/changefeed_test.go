package router

import (
	"testing"
	"time"
)

func TestDateCountsFromStartOfChangefeedAndAllowsForDrift(t *testing.T) {
	start := time.Now()
	f := changefeed{shared: &sharedFeed{start: start.Add(-time.Hour)}, start: start}
	if got, want := f.sinceStart(2*time.Hour), time.Hour-720*time.Millisecond; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
