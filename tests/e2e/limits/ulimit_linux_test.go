//go:build e2e

package limits_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// TestFileDescriptorExhaustionIsSurvived checks that the node keeps serving open connections, and accepts new
// ones as soon as descriptors are free.
func TestFileDescriptorExhaustionIsSurvived(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	// An http.Client may replace a connection at any time, and a new one would not be accepted.
	open := slowClient(t, n, "")
	responses := bufio.NewReader(open)
	put := func() {
		_, err := io.WriteString(open, "PUT /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nv")
		must(t, err)
		resp, err := http.ReadResponse(responses, nil)
		must(t, err)
		must(t, resp.Body.Close())
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("a put on the open connection got %s, want 200", resp.Status)
		}
	}
	put()

	held, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
	must(t, err)
	few := unix.Rlimit{Cur: uint64(len(held)) + 10, Max: uint64(len(held)) + 10}
	must(t, unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, &few, nil))
	var crowd []net.Conn
	for range 50 { // the kernel accepts them, the node cannot
		c, err := net.Dial("tcp", n.Address())
		must(t, err)
		crowd = append(crowd, c)
	}
	for range 20 {
		put()
	}
	for _, c := range crowd {
		c.Close()
	}
	other := harness.NewClient(n.Address())
	defer other.Close()
	harness.Await(t, 30*time.Second, "others are served again", func() error { return other.Put("k", "w") })
}

// TestUlimitIsNotReportedAsCorruption starts a node under resource limits that are too low. It names the limit to
// raise, and its data is intact afterwards.
func TestUlimitIsNotReportedAsCorruption(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1")
	must(t, n.Put("k", "v"))
	must(t, n.Stop())
	for limit, remedy := range map[string]string{
		"ulimit -n 12": "raise the limit on open files",
		"ulimit -f 1":  "raise the limit on the size of files",
	} {
		got := harness.Shell(t, limit+`; exec "$0" "$@"`,
			"serve", "--name", "peer1", "--port", fmt.Sprint(n.Port), "--data-dir", n.DataDir)
		if got.Exit == 0 || !strings.Contains(got.Stderr, remedy) || strings.Contains(got.Stderr, "empty") {
			t.Errorf("%s: exit %d, %q; want a line that says %q", limit, got.Exit, got.Stderr, remedy)
		}
	}
	n.Restart()
	harness.VerifyValues(t, harness.Pairs{"k": "v"}, n)
}

// With 1,024 files, clients get 128 sockets, of which long polls may take 32.
func TestConnectionsAndLongPollsShareScarceFiles(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Prefix: []string{"sh", "-c", `ulimit -n 1024; exec "$@"`, "sh"}})
	awaitUsed := func(limit string, want float64) {
		harness.Await(t, 30*time.Second, "the limit on "+limit+" is full", func() error {
			used, err := n.Metric(fmt.Sprintf("dht_limit_used{limit=%q}", limit))
			if err == nil && used != want {
				err = fmt.Errorf("got %v, want %v", used, want)
			}
			return err
		})
	}

	for range 150 {
		slowClient(t, n, "")
	}
	n.Close() // the node may have evicted this client's connection
	awaitUsed("connections", 128)

	for range 32 {
		slowClient(t, n, "GET /db/none HTTP/1.1\r\nHost: x\r\nPrefer: wait=60\r\n\r\n")
	}
	awaitUsed("long_polls", 32)
	awaitUsed("connections", 96)
}
