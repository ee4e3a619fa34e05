package tools

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

// benchRow is a line of the final table with its number of requests.
var benchRow = regexp.MustCompile(`(?m)^(GET|PUT|all) +([1-9]\d*) `)

// benchRows returns the names of the rows that show at least one request.
func benchRows(output string) string {
	var names []string
	for _, m := range benchRow.FindAllStringSubmatch(output, -1) {
		names = append(names, m[1])
	}
	return strings.Join(names, " ")
}

func TestBenchPrintsResultsAndDeletesOnlyItsKeys(t *testing.T) {
	t.Parallel()
	var runs sync.WaitGroup
	for line, want := range map[string]string{
		"--reads 50":              "GET PUT all",
		"--reads 100 --zipf 0.99": "GET",
		"--reads 0 --value 4KiB":  "PUT",
		"--reads 50 --all-nodes":  "GET PUT all",
	} {
		runs.Go(func() {
			n := startFakeNode(t, "foreign")
			got := n.Run(t, "", clitest.SplitArgs("bench --time 1s --connections 3 --keys 20 "+line)...)
			if got.Status != cli.ExitOK || benchRows(got.Stdout) != want || !strings.Contains(got.Stdout, "errors          0\n") {
				t.Errorf("dht bench %s: got %+v, want rows %s and no errors", line, got, want)
			}
			n.expectOnly(t, "foreign")
		})
	}
	runs.Wait()
}

func TestBenchPrintsPartialResultsOnInterrupt(t *testing.T) {
	t.Parallel()
	n := startFakeNode(t, "foreign")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stdout, stderr clitest.Buffer
	p := &cli.Program{Commands: dht, Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stderr, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + n.Address})}
	ended := make(chan int, 1)
	go func() {
		ended <- p.Run(ctx, clitest.SplitArgs("bench --time 1h --keys 20 --connections 3 --reads 50 --progress"))
	}()
	deadline := time.Now().Add(time.Minute)
	for !strings.Contains(stderr.String(), "requests/s, p99") {
		if time.Now().After(deadline) {
			t.Fatalf("no line of progress in a minute: %s", stderr.String())
		}
		time.Sleep(10 * time.Millisecond)
	}
	interrupt()
	if status := <-ended; status != cli.ExitOK || benchRows(stdout.String()) != "GET PUT all" {
		t.Errorf("got exit status %d, %s\n%s, want partial results", status, stdout.String(), stderr.String())
	}
	n.expectOnly(t, "foreign")
}

func TestBenchRemoveDeletesLeftoverKeys(t *testing.T) {
	t.Parallel()
	n := startFakeNode(t, "bench-0123456789ab-000000000001", "bench-0123456789ac-000000000001")
	n.Run(t, "", clitest.SplitArgs("bench --remove bench-0123456789ab --keys 2")...).Expect(t, "dht bench --remove", cli.ExitOK, "")
	n.expectOnly(t, "bench-0123456789ac-000000000001")
}

func TestBenchCountsErrorsByStatus(t *testing.T) {
	t.Parallel()
	var reads atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(fakeLatency)
		switch {
		case r.URL.Path == "/dht/ring":
			w.Write([]byte(`{"peers":[{"name":"peer1"}],"settings":{"replicas":1}}`))
		case r.Method == http.MethodGet && reads.Add(1)%2 == 0:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	n := dht.At(server.Listener.Addr().String())
	got := n.Run(t, "", clitest.SplitArgs("bench --time 1s --connections 1 --keys 1 --reads 100")...)
	if got.Status != cli.ExitOK || benchRows(got.Stdout) != "GET" || !regexp.MustCompile(`errors +[1-9]\d*   503 Service Unavailable: [1-9]`).MatchString(got.Stdout) {
		t.Errorf("got exit status %d, %s, want errors of status 503", got.Status, got.Stdout)
	}
}

func TestBenchReportsFailedPreload(t *testing.T) {
	t.Parallel()
	n := startFakeNode(t, "foreign")
	got := n.Run(t, "", clitest.SplitArgs("bench --time 1s --keys 2 --connections 1 --value 2MiB")...)
	if got.Status != cli.ExitError || got.Stdout != "" || !strings.Contains(got.Stderr, "413") {
		t.Errorf("got exit status %d, %q, %q, want an error with status 413", got.Status, got.Stdout, got.Stderr)
	}
	got = dht.At(harness.DeadAddress(t)).Run(t, "", "bench")
	if got.Status != cli.ExitError || got.Stdout != "" {
		t.Errorf("unreachable node: got exit status %d, %q", got.Status, got.Stdout)
	}
}

func TestBenchSendsRequestsToEveryGivenAddressInSameCluster(t *testing.T) {
	t.Parallel()
	var addresses []string
	var requests [3]atomic.Int64
	for i, cluster := range []string{"one", "one", "other"} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(fakeLatency)
			if r.URL.Path == "/dht/ring" {
				w.Write([]byte(`{"cluster":"` + cluster + `","peers":[{"name":"a"},{"name":"b"}],"settings":{"replicas":1}}`))
			} else if r.Method == http.MethodPut {
				requests[i].Add(1)
			}
		}))
		defer node.Close()
		addresses = append(addresses, node.Listener.Addr().String())
	}
	n := dht.At(strings.Join(addresses, ","))
	got := n.Run(t, "", clitest.SplitArgs("bench --time 1 --connections 2 --keys 2 --reads 0")...)
	if got.Status != cli.ExitOK || requests[0].Load() == 0 || requests[1].Load() == 0 || requests[2].Load() > 0 {
		t.Errorf("got %+v, and %d, %d and %d PUTs", got, requests[0].Load(), requests[1].Load(), requests[2].Load())
	}
	if !strings.Contains(got.Stderr, addresses[2]+" gets no load: it is in a different cluster") {
		t.Errorf("it printed %q", got.Stderr)
	}
}
