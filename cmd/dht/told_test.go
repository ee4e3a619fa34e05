package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi/client"
)

// twoNodes are two servers that act as nodes. The user names the first one, and its answers name the second
// one. The address of the second one is not known to be this machine, so others could read what is sent
// there. The first one breaks off long answers, so commands continue at the second one.
type twoNodes struct {
	named, told string // host:port
	asked       atomic.Int64
	readable    atomic.Int64 // requests with a token to the second
}

func newTwoNodes(t *testing.T, breaks func()) *twoNodes {
	n := new(twoNodes)
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			n.readable.Add(1)
		}
		n.answer(w, r, breaks)
	}))
	t.Cleanup(second.Close)
	_, port, _ := net.SplitHostPort(second.Listener.Addr().String())
	n.told = "0.0.0.0:" + port
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.answer(w, r, breaks) }))
	t.Cleanup(first.Close)
	n.named = first.Listener.Addr().String()
	return n
}

func (n *twoNodes) answer(w http.ResponseWriter, r *http.Request, breaks func()) {
	w.Header().Set("DHT-Served-By", "a")
	switch {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":3,"replicas":1},"peers":[{"name":"a","address":%q},{"name":"b","address":%q}]}`,
			n.named, n.told)
	case r.URL.Path == "/db" && r.Method == http.MethodPost: // a delete
		fmt.Fprintln(w, `{"status":200}`)
	case r.URL.Path == "/db" || r.URL.Path == "/dht/status":
		if n.asked.Add(1) == 4 {
			breaks()
		}
		panic(http.ErrAbortHandler)
	}
}

func TestATokenGoesNowhereWhereItCouldBeRead(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	file := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct{ line, says string }{
		{"watch k", ""}, {"backup " + file, "other nodes are not asked"}, {"verify -t 100ms", "1 other nodes are not asked"},
		{"bench --all-nodes -t 100ms --keys 1", "could be read"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := newTwoNodes(t, cancel)
		run := func(address string) string {
			var printed bytes.Buffer
			p := &program{stdout: &printed, stderr: &printed, lookup: lookupIn(nil)}
			p.run(ctx, append(strings.Fields(c.line), "--addr", address))
			return printed.String()
		}
		if text := run(n.named); n.readable.Load() > 0 || !strings.Contains(text, c.says) {
			t.Errorf("dht %s: %d requests with the token could be read; it says %q, want %q", c.line, n.readable.Load(), text, c.says)
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		n = newTwoNodes(t, cancel)
		if text := run(n.named + "," + n.told); n.readable.Load() == 0 || c.says != "" && strings.Contains(text, c.says) {
			t.Errorf("dht %s: the second node is not asked, though the user names it: %q", c.line, text)
		}
	}
}

func TestTopAsksNobodyWhoCouldReadTheToken(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	n := newTwoNodes(t, func() {})
	last := &node.Status{Nodes: []node.NodeStatus{{Address: n.named, Answers: true}, {Address: n.told, Answers: true}}}
	if _, err := anyStatus(t.Context(), client.New(n.named), last); err == nil || n.readable.Load() > 0 {
		t.Errorf("%d requests with the token could be read, error %v", n.readable.Load(), err)
	}
	if _, _ = anyStatus(t.Context(), client.New(n.named, n.told), last); n.readable.Load() == 0 {
		t.Error("the node that the user names is not asked")
	}
}

func TestAListOfNodesIsReadAsPeopleWriteIt(t *testing.T) {
	for _, text := range []string{"a:1,b:2", " a:1 , b:2,", "a:1;b:2", "a:1 b:2", "\uFEFFa:1\r\nb:2\r\n", `"a:1","b:2"`} {
		var f serveFlags
		f.groups()
		if err := f.cluster.Set("join", text); err != nil || !slices.Equal(f.join.entries, []string{"a:1", "b:2"}) {
			t.Errorf("--join %q is read as %q, %v", text, f.join.entries, err)
		}
		r := remote{address: text}
		if got, err := r.addresses(); err != nil || !slices.Equal(got, []string{"http://a:1", "http://b:2"}) {
			t.Errorf("--addr %q is read as %q, %v", text, got, err)
		}
	}
	for entry, want := range map[string]string{"b:9876": "b:9876", "peer1:b:9876": "b:9876", "[::1]:9876": "[::1]:9876"} {
		if got, err := joinContact(entry); err != nil || got.Address != want {
			t.Errorf("%q is read as %q, %v", entry, got.Address, err)
		}
	}
}

func TestAnAddressMayBeAHostOrAPortAlone(t *testing.T) {
	for text, want := range map[string]string{
		"9877": "http://localhost:9877", ":9877": "http://localhost:9877", "peer1": "http://peer1:9876", "10.0.0.1": "http://10.0.0.1:9876",
		"[::1]": "http://[::1]:9876", "https://dht.example.com/": "https://dht.example.com:443", "https://peer1:9876": "https://peer1:9876",
		"https://example.com/table/": "https://example.com:443/table", "example.com/table": "http://example.com:80/table", "a:1/b/c": "http://a:1/b/c",
	} {
		r := remote{address: text}
		if got, err := r.addresses(); err != nil || got[0] != want {
			t.Errorf("--addr %s: got %q, %v, want %s", text, got, err, want)
		}
	}
}

func TestAFileOfVariablesMayComeFromWindows(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("\uFEFF\r\nthe secret of this cluster\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := serve(t, []string{"DHT_PARTITIONS=8\r", "DHT_LOG_LEVEL=info\r", "DHT_ZONE=a\r", "DHT_SECRET_FILE=" + secret + "\r", "DHT_NAME=\"peer1\""})
	if got := n.stderr.String(); !strings.Contains(got, "quotes or spaces around DHT_NAME count") {
		t.Errorf("a name with quotes: the node says %q", got)
	}
	command(t, "", []string{"DHT_ADDR=" + n.address + "\r", "DHT_TIMEOUT= 9s\r"}, "put", "k", "v").expect(t, "put", exitOK, "")
}
