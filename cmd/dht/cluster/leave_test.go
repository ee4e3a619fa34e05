package cluster

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

func TestLeaveReportsStallOnce(t *testing.T) {
	t.Parallel()
	expectStallOnce(t, "leave")
}

// A leave that has waited for a node may then lack space, and the operator has to learn that.
func TestLeaveReportsChangedStallReasonOnceAMinute(t *testing.T) {
	first := stallMessage{"it waits for peer2", time.Now()}
	if !first.isNewAfter(stallMessage{}) {
		t.Error("the first reason is not printed")
	}
	for next, want := range map[stallMessage]bool{
		{first.reason, first.at.Add(time.Hour)}:                   false,
		{"the other nodes lack 9 MiB", first.at.Add(time.Second)}: false,
		{"the other nodes lack 9 MiB", first.at.Add(time.Minute)}: true,
	} {
		if got := next.isNewAfter(first); got != want {
			t.Errorf("%q after %v: printed is %t, want %t", next.reason, next.at.Sub(first.at), got, want)
		}
	}
}

// expectStallOnce runs a command at a node whose leave stalls, and is then cancelled.
func expectStallOnce(t *testing.T, args ...string) {
	const stall = "the others are full: cancel the leave: dht leave --cancel peer1"
	polled := make(chan struct{}, 10)
	leaver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			w.Header().Set(errcode.Header, errcode.LeaveStalled)
			http.Error(w, stall, http.StatusServiceUnavailable)
			polled <- struct{}{}
			return
		}
		<-polled
		<-polled // so the first response has been handled
		http.Error(w, "conflict: the leave was cancelled", http.StatusConflict)
	}))
	defer leaver.Close()
	got := dht.Run(t, "", nil, append(args, "--addr", leaver.Listener.Addr().String())...)
	if got.Status != cli.ExitError || strings.Count(got.Stderr, "dht: "+stall+"\n") != 1 || !strings.Contains(got.Stderr, "was cancelled") {
		t.Errorf("got %+v, want the stall once, and then the cancel", got)
	}
}

func TestLeaveWarnsIfNodeStillAcceptsWrites(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		subcode, reason string
		wantWarning     bool
	}{
		{"", fmt.Sprint(admin.ErrLeft), true},
		{errcode.Retired, fmt.Sprint(admin.ErrLeft), false},
	} {
		leaver := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/readyz" {
				w.Header().Set(errcode.Header, errcode.LeftCluster)
				w.Header().Set(errcode.SubcodeHeader, c.subcode)
				http.Error(w, c.reason, http.StatusServiceUnavailable)
			}
		}))
		got := dht.Run(t, "", nil, "leave", "--addr", leaver.Listener.Addr().String())
		if got.Status != cli.ExitOK || got.Stdout != "" || strings.Contains(got.Stderr, "still accepts writes") != c.wantWarning {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestCancellingLeavePrintsWhichNodeStays(t *testing.T) {
	t.Parallel()
	leaver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/peers" {
			w.Header().Set("Content-Type", "application/json")
			w.Write([]byte(`["peer3","peer1"]`))
		}
	}))
	defer leaver.Close()
	got := dht.Run(t, "", nil, "leave", "--cancel", "--addr", leaver.Listener.Addr().String())
	got.Expect(t, "a cancel", cli.ExitOK, "the leave is cancelled: peer3 stays, and its replicas move back in the background\n")
}

// A pod's certificate names its Service, and the cluster knows the pod by its IP address.
func TestLeaveAcceptsNodeCertificateIssuedForClusterHostName(t *testing.T) {
	ca := harness.NewCA(t)
	t.Setenv("DHT_CA", ca.File("ca.crt"))
	ca.Issue("node", time.Hour) // only for localhost
	serve := func(handler http.HandlerFunc) (address string) {
		server := httptest.NewUnstartedServer(handler)
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.TLS = &tls.Config{Certificates: ca.TLS("node").Certificates}
		server.StartTLS()
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	var hasLeft atomic.Bool
	pod := serve(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/leave" {
			hasLeft.Store(true)
		}
	})
	service := serve(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"peers":[{"name":"dht-3","address":%q}]}`, pod)
	})
	got := dht.Run(t, "", nil, "leave", "dht-3", "--addr", strings.Replace(service, "127.0.0.1", "localhost", 1))
	if got.Status != cli.ExitOK || !hasLeft.Load() {
		t.Errorf("got %+v, and the pod has left: %v", got, hasLeft.Load())
	}
}
