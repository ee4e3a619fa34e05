package tests

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// loadLongKeys writes keys of 4 kB. Choose their number so that a listing is several times larger than what the
// node and the kernel can buffer of an unread response.
func loadLongKeys(t *testing.T, n *harness.Node, keys int) {
	t.Helper()
	var lines bytes.Buffer
	for i := range keys {
		fmt.Fprintf(&lines, `{"key":"%04d%s","value":"v"}`+"\n", i, strings.Repeat("k", 4000))
	}
	_, err := n.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson")
	must(t, err)
}

// primaryOf returns the index of the node that is the primary of a key.
func primaryOf(t *testing.T, key string, nodes []*harness.Node) int {
	t.Helper()
	place, err := nodes[0].Place(key)
	must(t, err)
	return slices.IndexFunc(nodes, func(n *harness.Node) bool { return n.Name == place.Primary.Name })
}

// TestTruncatedResponseOfKilledNodeIsDetectable kills a node in the middle of each kind of streamed response.
// HTTP/1.0 has no framing, so only a connection reset shows the client that the response is incomplete.
func TestTruncatedResponseOfKilledNodeIsDetectable(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "1")
	loadLongKeys(t, n, 2500)
	must(t, n.Put("value", strings.Repeat("v", 50_000)))
	bodies := make(map[string]io.Reader)
	for _, request := range [][3]string{
		{"GET", "/db"}, {"GET", "/db?prefix="}, {"GET", "/db?values"}, {"GET", "/db?partition=0&snapshot"}, {"GET", "/db?watch"},
		{"POST", "/db", strings.Repeat(`{"op":"get","key":"value"}`+"\n", 300)},
	} {
		lines := http.Header{"Content-Type": {"application/x-ndjson"}}
		resp, err := harness.SendHTTP10(t.Context(), n.Address(), request[0], request[1], lines, []byte(request[2]))
		must(t, err)
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK || resp.ContentLength >= 0 {
			t.Errorf("%s: got %s with a length of %d", request[1], resp.Status, resp.ContentLength)
		}
		bodies[request[0]+" "+request[1]] = resp.Body
	}
	n.Kill()
	for what, body := range bodies {
		if size, err := io.Copy(io.Discard, body); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %d bytes end with %v, as if that were all", what, size, err)
		}
	}
}

// TestBackupThroughHTTP10ProxyIsNotTruncated kills the primary while another node relays its keys.
func TestBackupThroughHTTP10ProxyIsNotTruncated(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "1")
	harness.AwaitSettled(t, nodes)
	const keys = 2500
	loadLongKeys(t, nodes[0], keys)
	primary := primaryOf(t, "k", nodes)
	proxy := harness.NewProxy(nodes[(primary+1)%len(nodes)].Address)
	t.Cleanup(proxy.Close)
	var killed atomic.Bool
	kill := sync.OnceFunc(func() { nodes[primary].Kill(); killed.Store(true) })
	proxy.Careless, proxy.Long = true, func(_, _ string) { kill() }
	file := filepath.Join(harness.Dir(t, "backup"), "file")
	front, closeFront := harness.HidePeers(proxy.Address())
	defer closeFront()
	r := harness.Exec(t, "", "backup", file, "--addr", front)
	if !killed.Load() {
		t.Error("the partition did not pass through the proxy")
	}
	if want := fmt.Sprintf("%d keys in ", keys); r.Exit != 0 || !strings.HasPrefix(r.Stdout, want) {
		t.Errorf("backup: got %+v, want %s", r, want)
	}
	r = harness.Exec(t, "", "restore", "--check", file)
	if want := fmt.Sprintf(": %d keys\n", keys); r.Exit != 0 || !strings.HasSuffix(r.Stdout, want) {
		t.Errorf("check: got %+v, want %s", r, want)
	}
}

func TestClientTLSWorksWithCurlOverHTTP10(t *testing.T) {
	t.Parallel()
	harness.Need(t, "curl")
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	must(t, n.Put("k", "v"))
	r := harness.Shell(t, `curl -sS --http1.0 --cacert "$1" "https://$2/db/k"`, ca.File("ca.crt"), n.Address())
	if r.Exit != 0 || r.Stdout != "v" {
		t.Errorf("got %+v, want v", r)
	}
	harness.Shell(t, `curl -sS "https://$1/db/k"`, n.Address())
	n.AwaitLog("does not trust this node's certificate")
}
