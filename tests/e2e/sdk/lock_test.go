//go:build e2e

package sdk_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// heldLock is the lock k of a fake cluster, which a client has acquired.
type heldLock struct {
	*call
	dst target
}

func acquire(t *testing.T, d *driver, nodes *fakeCluster, ttl float64) heldLock {
	t.Helper()
	dst := target{Nodes: nodes.nodes}
	lock := d.start(t, dst, "lock", args{"key": "k", "ttl": ttl})
	if token, end := lock.next(t); token != "7" {
		t.Fatalf("got the token %s %s, want 7", token, end)
	}
	return heldLock{lock, dst}
}

func (l heldLock) awaitLoss(t *testing.T) {
	t.Helper()
	harness.Await(t, time.Minute, "the client knows that the lock is lost", func() error {
		if held, end := l.driver.do(t, l.dst, "held", args{"id": l.id}); held != "false" {
			return fmt.Errorf("held is %s %s", held, end)
		}
		return nil
	})
}

// release ends the client's block, and expects this kind of error, or none.
func (l heldLock) release(t *testing.T, want string) {
	t.Helper()
	l.driver.expect(t, l.dst, "unlock", args{"id": l.id}, "")
	_, end := l.next(t)
	if kind, _, _ := strings.Cut(end, ":"); kind != want {
		t.Errorf("the block ended with %q, want %q", end, want)
	}
}

// requestsAfterLostGrant returns the requests that take and release a lock if the response to the first one is lost. The
// Go client repeats that request with its idempotency key, and the others look who holds the lock.
func requestsAfterLostGrant(d *driver) string {
	if d.language == "go" {
		return "a POST, b POST, b delete"
	}
	return "a POST, b GET, b PATCH, b delete"
}

func TestSDKLockSurvivesLostResponses(t *testing.T) {
	t.Parallel()
	const halfAYear = 15e6 // too long for a renewal to fall due, and for JavaScript's timers
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for script, want := range map[string]string{
			"BREAK|200 WRITTEN|200": requestsAfterLostGrant(d),
			"200|BREAK":             "a POST, a delete",
		} {
			nodes := newFakeCluster(t, strings.Split(script, "|")...)
			acquire(t, d, nodes, halfAYear).release(t, "")
			if got := nodes.methods(); got != want {
				t.Errorf("after %s: got the requests %s, want %s", script, got, want)
			}
		}
	})
}

func TestSDKLockIsLostWithoutRenewal(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for _, response := range []string{"412", "HANG"} {
			nodes := newFakeCluster(t, "200")
			lock := acquire(t, d, nodes, 0.9)
			nodes.setScript(response) // only now, since a slow acquisition includes a renewal
			lock.awaitLoss(t)
			nodes.setScript("200")
			lock.release(t, "LockLost")
		}
	})
}

// TestSDKLockIsRenewed moves the driver's clock, so no stall can make the lock expire. The Go client has such tests in
// its package.
func TestSDKLockIsRenewed(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200", "BREAK", "200")
		lock := acquire(t, d, nodes, 3600)
		pass := func(seconds int) { d.expect(t, lock.dst, "sleep", args{"seconds": seconds}, "") }
		pass(1400)
		nodes.awaitMethods(t, "a POST, a PATCH, b PATCH")
		pass(1400)
		nodes.awaitMethods(t, "a POST, a PATCH, b PATCH, b PATCH")
		pass(900) // beyond the first TTL
		d.expect(t, lock.dst, "held", args{"id": lock.id}, "true")

		nodes.setScript("412")
		pass(500) // A renewal is due, long before the lock would expire.
		lock.awaitLoss(t)
		lock.release(t, "LockLost")
	})
}

// TestSDKLockRequiresFencingToken has a proxy strip the ETag, which is the lock's fencing token.
func TestSDKLockRequiresFencingToken(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 WRITTEN")
		d.expect(t, target{Nodes: nodes.nodes}, "lock", args{"key": "k", "ttl": 5}, "Unknown")
		d.expect(t, target{Nodes: nodes.nodes}, "holder", args{"key": "k"}, "TableError")
	})
}

// The grant arrives more than one TTL after the request was sent, so the client must renew the lock before using it.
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

// An untrusted certificate must fail the call. Otherwise a lock would retry forever without reporting anything.
func TestSDKLockFailsOnUntrustedCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	server := harness.NewUnstartedServer(t, http.NotFoundHandler())
	server.TLS = &tls.Config{Certificates: ca.TLS("node").Certificates}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	inEachLanguage(t, allRuntimes, nil, func(t *testing.T, d *driver) {
		for name, with := range map[string]args{"put": {"key": "k", "value": "v"}, "lock": {"key": "k", "ttl": 30}} {
			_, end := d.do(t, target{Nodes: []string{server.URL}}, name, with)
			if !strings.HasPrefix(end, "TableError") || !strings.Contains(end, "certificate") {
				t.Errorf("%s: got %s, want a TableError about the certificate", name, end)
			}
		}
	})
}

// TestSDKLockIsReleasedIfGrantedDuringCancel cancels a wait whose write has taken effect without a response. For
// Ctrl-C in Python, see httpapi/client/python/tests/python_test.py.
func TestSDKLockIsReleasedIfGrantedDuringCancel(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, "go asyncio "+nodeEntries, nil, func(t *testing.T, d *driver) {
		nodes := newFakeClusterAt(t, 14, "HANG", "412", "200 WRITTEN", "200")
		dst := target{Nodes: nodes.nodes[:1]}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 30})
		nodes.awaitMethods(t, "a POST")
		d.expect(t, dst, "cancel", args{"id": lock.id}, "")
		if _, end := lock.next(t); !strings.HasPrefix(end, "Cancelled") {
			t.Errorf("the wait ended with %q", end)
		}
		nodes.awaitMethods(t, "a POST, a DELETE, a GET, a DELETE") // the first DELETE uses up the idempotency key
	})
}

// The test advances only the driver's wall clock, as suspending a laptop does.
func TestSDKLockIsLostWhileMachineSleeps(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		lock := acquire(t, d, newFakeCluster(t, "200"), 3600)
		d.expect(t, lock.dst, "held", args{"id": lock.id}, "true")
		d.expect(t, lock.dst, "sleep", args{"seconds": 3600}, "")
		d.expect(t, lock.dst, "held", args{"id": lock.id}, "false")
		lock.release(t, "LockLost")
	})
}
