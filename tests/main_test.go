// Package tests holds the end-to-end tests. They drive the built binary as a user does: by command line, signals
// and HTTP. A node gets only a name and a port unless the test is about more.
//
// The prefix of a file names its area:
//
//	auth_      secrets, tokens, TLS between nodes and for clients
//	backup_    backup and restore
//	browser_   the console, CORS and the JavaScript client, in Chromium
//	cli_       the dht command
//	cluster_   bootstrap, join, leave, failover, crashes, quorum loss, linearizability
//	compat_    earlier releases: their data, fields, metrics and clients; rolling upgrades
//	deploy_    systemd, packages, Compose, Kubernetes, alerts, the dashboard
//	docs_      the manual: its examples, links and tables
//	http_      the HTTP API; invalid input is tested in package httpapi
//	limits_    memory, disk space, file descriptors, overload
//	process_   signals, logging, an environment without DNS
//	proxy_     nginx, HAProxy, Apache and Varnish in front of nodes
//	sdk_       the clients for Go, Python and JavaScript
//	workload_  no tests: background clients that several areas use
//
// architecture_test.go and layering_test.go check the source tree instead: the guides and the import rules.
//
// Faults that must hit an exact step, such as a kill during a join or leave, are tested in simulated time in
// cmd/internal/node (grep for AnyStep). tests/chaos combines faults at random.
package tests

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	harness.Must(t, err)
}

// matchIn returns the first submatch of a pattern in a file of the repository.
func matchIn(t *testing.T, file, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, file))
	must(t, err)
	found := regexp.MustCompile(pattern).FindSubmatch(text)
	if found == nil {
		t.Fatalf("%s has no match for %s any more: change this test with it", file, pattern)
	}
	return string(found[1])
}

// size returns long for make test-long, and short for make test.
func size(long, short int) int {
	if testing.Short() {
		return short
	}
	return long
}

// retryIfInconclusive runs a test whose premise a busy machine can break. An attempt that finds it broken skips itself,
// after checking everything that holds regardless. If every attempt does, the test is skipped.
func retryIfInconclusive(t *testing.T, attempt func(t *testing.T)) {
	t.Helper()
	attempts := size(3, 2)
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

// statusOf returns the status of a response, including 4xx and 5xx. It fails the test if there was no response.
func statusOf(t *testing.T, resp harness.Response, err error) int {
	t.Helper()
	var statusErr *harness.StatusError
	if err != nil && !errors.As(err, &statusErr) {
		t.Fatalf("no response: %v", err)
	}
	return resp.Status
}

// expectRejection fails the test unless the response has one of these statuses and a one-line, plain-text reason.
func expectRejection(t *testing.T, what string, resp harness.Response, err error, status ...int) {
	t.Helper()
	if got := statusOf(t, resp, err); !slices.Contains(status, got) {
		t.Errorf("%s: got %d %q, want status %v", what, got, resp.Body, status)
		return
	}
	line, ended := strings.CutSuffix(resp.Body, "\n")
	if line = strings.TrimSuffix(line, "\r"); !ended || len(line) < 10 || strings.ContainsAny(line, "\r\n") {
		t.Errorf("%s: got %q, want one plain line that says what is wrong and what to do", what, resp.Body)
	}
	if kind := resp.Header.Get("Content-Type"); !strings.HasPrefix(kind, "text/plain") {
		t.Errorf("%s: Content-Type: got %q, want text/plain", what, kind)
	}
}

// deadAddress returns a host:port without a listener.
func deadAddress(t *testing.T) string {
	t.Helper()
	return fmt.Sprintf("localhost:%d", harness.FreePort(t))
}

// clearKeys deletes all keys of a node, for a test that shares it.
func clearKeys(t *testing.T, n *harness.Node) {
	t.Helper()
	keys, err := n.Keys()
	must(t, err)
	for _, key := range keys {
		must(t, n.Delete(key))
	}
}

// awaitUnreadyReason waits until the response of /readyz contains these words.
func awaitUnreadyReason(t *testing.T, n *harness.Node, words string) {
	t.Helper()
	harness.Await(t, 30*time.Second, n.Name+" says why it is not ready", func() error {
		if resp, _ := n.Do("GET", "/readyz", nil); !strings.Contains(resp.Body, words) {
			return fmt.Errorf("it says %q, want %q", resp.Body, words)
		}
		return nil
	})
}

// awaitUnready waits until /readyz returns 503 with these words.
func awaitUnready(t *testing.T, n *harness.Node, words string) {
	t.Helper()
	harness.Await(t, 30*time.Second, n.Name+" says "+words, func() error {
		var statusErr *harness.StatusError
		err := n.CheckReady()
		if !errors.As(err, &statusErr) || statusErr.Status != http.StatusServiceUnavailable || !strings.Contains(statusErr.Body, words) {
			return fmt.Errorf("it says: %v", err)
		}
		return nil
	})
}

// awaitReadyz waits until /readyz returns 200, as a rolling restart does between two nodes.
func awaitReadyz(t *testing.T, n *harness.Node) {
	t.Helper()
	must(t, harness.Poll(time.Minute, func() error {
		_, err := n.Do("GET", "/readyz", nil)
		return err
	}))
}

// checkCluster fails the test unless the nodes are one settled cluster with these pairs.
func checkCluster(t *testing.T, pairs harness.Pairs, nodes ...*harness.Node) *harness.Ring {
	t.Helper()
	ring := harness.AwaitSettled(t, nodes)
	harness.CheckPeers(t, nodes...)
	harness.Verify(t, pairs, nodes...)
	return ring
}

// primaryOf returns the index of the node that is the primary of a key.
func primaryOf(t *testing.T, key string, nodes []*harness.Node) int {
	t.Helper()
	place, err := nodes[0].Placement(key)
	must(t, err)
	return slices.IndexFunc(nodes, func(n *harness.Node) bool { return n.Name == place.Primary.Name })
}
