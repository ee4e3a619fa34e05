package data

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

// holdFirstCopies returns a proxy that keeps the first copy of each batch, and breaks its connection. deliver passes them on.
func holdFirstCopies(t *testing.T, n *clitest.Node) (proxy *clitest.Node, deliver func()) {
	var held sync.Map
	proxy = interceptBatches(t, n, func(body []byte) {
		if _, isRepeat := held.LoadOrStore(string(body), nil); !isRepeat {
			panic(http.ErrAbortHandler)
		}
	})

	return proxy, func() {
		for body := range held.Range {
			if got := n.Run(t, body.(string), "import", "-"); !strings.Contains(got.Stdout, " done, ") {
				t.Errorf("the late copy was not executed: %+v", got)
			}
		}
	}
}

// The proxy hides the cluster's clock, so the batches have no deadline.
func TestDelayedRestoreRequestDoesNotUndoLaterWrite(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	runAll(t, n, "put a old", "put b old", "backup "+dir)

	for _, c := range []struct{ flags, mistake string }{
		{"--overwrite", "put b wrong"},
		{"--overwrite", "del b"},
		{"--exact --yes", "put c wrong"},
		{"--exact --yes", "del b"},
		{"", "del b"},
	} {
		runAll(t, n, c.mistake)
		proxy, deliver := holdFirstCopies(t, n)
		got := proxy.Run(t, "", clitest.SplitArgs("restore "+dir+" "+c.flags)...)
		expectMessages(t, got, cli.ExitUnknownOutcome, "0 failed", "restart the node at "+strings.TrimPrefix(proxy.Address, "http://"))
		n.Run(t, "", "get", "b").Expect(t, "get", cli.ExitOK, "old")

		runAll(t, n, "put a new", "put b new", "put c new")
		want, _ := stateOf(t, n)
		deliver()
		expectState(t, n, want)
	}
}

func TestRestoreOverwritesAKeyThatKeepsChanging(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	runAll(t, n, "put k old", "backup "+dir)
	var hasFailed atomic.Bool
	proxy := interceptBatches(t, n, func(body []byte) {
		n.Run(t, "", "put", "k", "new")
		if !bytes.Contains(body, []byte("match")) && !hasFailed.Swap(true) {
			panic(http.ErrAbortHandler)
		}
	})

	expectMessages(t, proxy.Run(t, "", "restore", "--overwrite", dir), cli.ExitUnknownOutcome, "1 key is now", "has not confirmed")
	n.Run(t, "", "get", "k").Expect(t, "get", cli.ExitOK, "old")
}

func TestExactRestoreCountsConcurrentlyDeletedKey(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil, "--partitions", "1", "--missing", "404"), t.TempDir()
	runAll(t, n, "backup "+dir, "put k v")
	proxy := interceptBatches(t, n, func([]byte) { n.Run(t, "", "del", "k") })

	expectMessages(t, proxy.Run(t, "", "restore", "--exact", "--yes", dir), cli.ExitOK, "1 deleted")
}

func TestRestoreReportsEachNewReasonForRetrying(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	runAll(t, n, "put k v", "backup "+dir)
	const full = `{"status":503,"code":"no_space","detail":"out of space"}`
	results := []string{`{"status":503,"detail":"it moves"}`, full, full, `{"status":504}`, `{"status":200}`}
	var batches atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			fmt.Fprint(w, `{"settings":{"partitions":1}}`)
		} else if r.URL.Path == "/dht/clock" { // as behind a proxy that blocks it
			http.NotFound(w, r)
		} else if r.Method == http.MethodPost {
			fmt.Fprintln(w, results[batches.Add(1)-1])
		}
	}))
	defer node.Close()

	got := dht.At(node.URL).Run(t, "", "restore", dir)

	expectMessages(t, got, cli.ExitUnknownOutcome, "it moves", "has not confirmed")
	if strings.Count(got.Stderr, "waits up to 10 minutes for space") != 1 {
		t.Errorf("got %+v", got)
	}
}
