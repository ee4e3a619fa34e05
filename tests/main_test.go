// Package tests looks at the built binary from outside, like a user: by command line, signals and HTTP. Nodes
// are started with nothing but a name and a port, and a data directory where the test is about that.
//
//	keys_test.go, ttl_test.go, waiting_test.go                   the HTTP contract; wrong input is for the tests of httpapi
//	listing_test.go, feed_test.go                                lists of the whole cluster, and feeds of its changes
//	batch_test.go                                                many operations at once; export and import
//	backup_test.go, restore_test.go, ending_test.go              backups, made and restored while nodes come and go
//	commands_test.go, serve_test.go, start_test.go               the command line
//	process_linux_test.go, memory_test.go                        signals, closed terminals, logs without a reader, memory
//	realinput_test.go                                            files as people and other programs write them
//	join_test.go, leave_test.go                                  who is in the cluster, and which keys go where
//	linearizability_test.go                                      every key is one register, also while nodes join, leave or restart
//	verify_test.go                                               dht verify, which tells users so
//	crash_test.go, lost_test.go, disk_linux_test.go              what survives a crash, a lost node, a bad disk
//	cluster_rejoin_test.go                                       a node that restarts empty; the demo of make run
//	failover_test.go, load_test.go, limits_linux_test.go         what clients notice of a lost node and of too much load
//	slow_linux_test.go                                           a node that takes writes badly
//	whoisanode_test.go, strangers_linux_test.go                  secrets and certificates of nodes
//	tokens_test.go, tls_test.go                                  what clients may do
//	console_test.go, browsers_test.go                            the console, and what browsers may do
//	origins_test.go, othersites_test.go                          what pages of other sites may do
//	proxies_test.go, proxies_uses_test.go, proxies_nodes_test.go proxies in front of nodes, and between them
//	promises_test.go, speakers_test.go, examples_test.go         what the clients for Go, Python and JavaScript promise
//	terraform_test.go, sessions_test.go                          programs that keep their state or sessions here
//	deploy_linux_test.go                                         what is in deploy: systemd, packages, containers
//	alerts_test.go, alertcases_test.go, dashboard_test.go        which alerts fire when, and what the dashboard counts
//	settings_test.go                                             addresses and wrong settings
//	upgrade_test.go                                              other releases, one node after the other
//	released_test.go                                             what earlier releases have stored
//	compat_clients_test.go                                       what the clients for Python and JavaScript have offered
//	told_test.go                                                 what programs read: fields of answers, and metrics
//	work_test.go                                                 clients that do everything meanwhile
//	install_test.go                                              the program and the Go client from a git address
//	docs_*_test.go                                               the manual: its examples, links and tables
//	architecture_test.go, layering_test.go                       ARCHITECTURE.md is true; which package may import which
//
// tests/chaos does all of it at random.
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

// matchIn returns what the parentheses of a pattern match in a file of the repository.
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

// size returns the number for make test-long, or the small one for make test.
func size(long, short int) int {
	if testing.Short() {
		return short
	}
	return long
}

// retryIfInconclusive is for a test whose premise a busy machine can spoil. An attempt that finds it spoiled skips
// itself, after it has checked all that holds regardless. If all attempts do, the test is skipped.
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
	t.Skipf("none of %d attempts could judge", attempts)
}

// statusOf returns the status of an answer. An error of the contract is an answer, too.
func statusOf(t *testing.T, resp harness.Response, err error) int {
	t.Helper()
	var statusErr *harness.StatusError
	if err != nil && !errors.As(err, &statusErr) {
		t.Fatalf("no answer: %v", err)
	}
	return resp.Status
}

// expectRejection fails the test unless the answer has one of these statuses, and one plain line that says what
// is wrong.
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
