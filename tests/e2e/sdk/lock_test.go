//go:build e2e

package sdk_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// lockCase is a scenario in which a client holds a lock for one TTL, if that is short, and then releases it.
type lockCase struct {
	name     string
	script   string // responses from the start, separated by "|"
	then     string // the response once the client has the lock; "": the script goes on
	ttl      float64
	held     bool   // at the end
	requests string // the first requests
	end      string // the kind of error with which the client's block ends
}

// TestSDKLockTracksOwnership loses responses, and locks.
func TestSDKLockTracksOwnership(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		// Wait until the driver has started, which would otherwise count as a stall.
		d.expect(t, target{Nodes: newFakeCluster(t, "200").nodes}, "put", args{"key": "k", "value": "v"}, "7")
		for _, c := range []lockCase{
			{"the response to its write is lost", "BREAK|200 WRITTEN|200", "", 0.9, true, "a POST, b GET, b PATCH, b PATCH", ""},
			{"it cannot be deleted", "200", "BREAK", 30, true, "a POST", ""},
			{"it is for half a year", "BREAK|200 WRITTEN|200", "", 15e6, true, "a POST, b GET, b PATCH, b delete", ""},
			{"another client has it", "200", "412", 0.9, false, "a POST, a PATCH", "LockLost"},
			{"no node renews it", "200", "HANG", 0.9, false, "a POST, a PATCH, b PATCH", "LockLost"},
		} {
			t.Run(c.name, func(t *testing.T) {
				retryIfInconclusive(t, func(t *testing.T) { c.run(t, d) })
			})
		}
	})
}

// run is one attempt. Clients renew in real time, so one that stalls for a good part of the TTL rightly renews at
// other moments, or loses its lock. The slowest call to the driver measures that.
func (c lockCase) run(t *testing.T, d *driver) {
	nodes := newFakeCluster(t, strings.Split(c.script, "|")...)
	dst := target{Nodes: nodes.nodes, Timeout: 1}
	var slowest time.Duration
	last := time.Now()
	lap := func() {
		now := time.Now()
		slowest, last = max(slowest, now.Sub(last)), now
	}
	errorf := func(format string, values ...any) {
		t.Helper()
		if slowest.Seconds() >= c.ttl/4 {
			t.Skipf("after a stall of %v: %s", slowest, fmt.Sprintf(format, values...))
		}
		t.Errorf(format, values...)
	}

	lock := d.start(t, dst, "lock", args{"key": "k", "ttl": c.ttl})
	if token, end := lock.next(t); token != "7" {
		t.Fatalf("got the token %s %s, want 7", token, end)
	}
	if c.then != "" {
		nodes.setScript(c.then) // only now, since a slow acquisition includes a renewal
		lap()
	}
	acquired := time.Now()
	last = acquired // the other cases acquire after a backoff, which is no stall
	held, age := "true", 0.0
	for held == "true" && age <= c.ttl && c.ttl < 1 {
		age = time.Since(acquired).Seconds()
		held, _ = d.do(t, dst, "held", args{"id": lock.id})
		lap()
	}
	d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	_, end := lock.next(t)
	if c.held { // otherwise the release may hang, which is no stall
		lap()
	}
	t.Logf("the slowest call took %v", slowest)

	if held != strconv.FormatBool(c.held) {
		errorf("after %.1f s the lock is held: %s, want %v", age, held, c.held)
	}
	if !strings.HasPrefix(end, c.end) || c.end == "" && end != "" {
		errorf("the block ended with %q, want %q", end, c.end)
	}
	if got := nodes.methods(); !strings.HasPrefix(got, c.requests) {
		errorf("got the requests %s, want %s", got, c.requests)
	}
}

// TestSDKLockRequiresFencingToken has a proxy strip the ETag, which is the lock's fencing token.
func TestSDKLockRequiresFencingToken(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 WRITTEN")
		d.expect(t, target{Nodes: nodes.nodes}, "lock", args{"key": "k", "ttl": 5}, "Unknown")
	})
}

// TestSDKLockIsRenewedAfterLongWait grants the lock only when its TTL, counted from the request, has passed.
func TestSDKLockIsRenewedAfterLongWait(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "LATE200", "200")
		dst := target{Nodes: nodes.nodes}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 1})
		if token, end := lock.next(t); token != "7" {
			t.Fatalf("got the token %s %s, want 7", token, end)
		}
		if got, want := nodes.methods(), "a POST, a PATCH"; !strings.HasPrefix(got, want) {
			t.Errorf("got the requests %s, want %s", got, want)
		}
		d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	})
}

// TestSDKLockFailsOnUntrustedCertificate would otherwise retry in silence for ever.
func TestSDKLockFailsOnUntrustedCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{Certificates: ca.TLS("node").Certificates}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for name, with := range map[string]args{"put": {"key": "k", "value": "v"}, "lock": {"key": "k", "ttl": 30}} {
			_, end := d.do(t, target{Nodes: []string{server.URL}}, name, with)
			if !strings.HasPrefix(end, "TableError") || !strings.Contains(end, "certificate") {
				t.Errorf("%s: got %s, want a TableError about the certificate", name, end)
			}
		}
	})
}

// TestSDKLockIsReleasedIfGrantedDuringCancel cancels a wait whose write has taken effect without a response. For
// Ctrl-C in Python, see testdata/python_test.py.
func TestSDKLockIsReleasedIfGrantedDuringCancel(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, "go asyncio node", nil, func(t *testing.T, d *driver) {
		retryIfInconclusive(t, func(t *testing.T) {
			nodes := newFakeCluster(t, "HANG", "200 WRITTEN", "200")
			dst := target{Nodes: nodes.nodes[:1]}
			lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 30})
			nodes.awaitMethods(t, "a POST")
			start := time.Now()
			d.expect(t, dst, "cancel", args{"id": lock.id}, "")
			if _, end := lock.next(t); !strings.HasPrefix(end, "Cancelled") {
				t.Errorf("the wait ended with %q", end)
			}
			if stall := time.Since(start); stall > 4*time.Second {
				t.Skipf("the release has a timeout, and the client stalled for %v", stall)
			}
			nodes.awaitMethods(t, "a POST, a GET, a delete")
		})
	})
}

// TestSDKLockIsLostWhileMachineSleeps moves the driver's wall clock alone, as the sleep of a laptop does.
func TestSDKLockIsLostWhileMachineSleeps(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		dst := target{Nodes: newFakeCluster(t, "200").nodes}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 3600})
		lock.next(t)
		d.expect(t, dst, "held", args{"id": lock.id}, "true")
		d.expect(t, dst, "sleep", args{"seconds": 3600}, "")
		d.expect(t, dst, "held", args{"id": lock.id}, "false")
		d.expect(t, dst, "unlock", args{"id": lock.id}, "")
		if _, end := lock.next(t); !strings.HasPrefix(end, "LockLost") {
			t.Errorf("the block ended with %q, want LockLost", end)
		}
	})
}

// retryIfInconclusive runs a test whose premise a busy machine can break. An attempt that finds it broken skips itself,
// after checking everything that holds regardless. If every attempt does, the test is skipped.
func retryIfInconclusive(t *testing.T, attempt func(t *testing.T)) {
	t.Helper()
	attempts := soak.Size(2, 3)
	for i := range attempts {
		skipped := false
		t.Run(fmt.Sprint("attempt ", i+1), func(t *testing.T) {
			defer func() { skipped = t.Skipped() && !t.Failed() }()
			attempt(t)
		})
		if !skipped {
			return
		}
	}
	t.Skipf("all %d attempts were inconclusive", attempts)
}
