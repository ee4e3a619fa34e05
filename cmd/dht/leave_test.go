package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
)

func TestLeaveReportsStallOnce(t *testing.T) {
	t.Parallel()
	const stall = status.LeaveStalled + ": take it back: dht leave --cancel peer1"
	polled := make(chan struct{}, 10)
	leaver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			http.Error(w, "unavailable: this node is leaving its cluster: "+stall+"; try again", http.StatusServiceUnavailable)
			polled <- struct{}{}
			return
		}
		<-polled
		<-polled // so the first response has been handled
		http.Error(w, "conflict: the leave was cancelled", http.StatusConflict)
	}))
	defer leaver.Close()
	got := runCLI(t, "", nil, "leave", "--addr", leaver.Listener.Addr().String())
	if got.status != exitError || strings.Count(got.stderr, "dht: "+stall+"\n") != 1 || !strings.Contains(got.stderr, "was cancelled") {
		t.Errorf("got %+v, want the stall once, and then the cancel", got)
	}
}

func TestLeaveCancelNamesNode(t *testing.T) {
	t.Parallel()
	leaver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/peers" {
			w.Header().Set("Content-Type", "application/json")
			w.Write([]byte(`["peer3","peer1"]`))
		}
	}))
	defer leaver.Close()
	got := runCLI(t, "", nil, "leave", "--cancel", "--addr", leaver.Listener.Addr().String())
	got.expect(t, "a cancel", exitOK, "the leave is cancelled: peer3 stays, and its replicas move back in the background\n")
}
