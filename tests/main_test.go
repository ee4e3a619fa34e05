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
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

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
