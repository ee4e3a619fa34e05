package tools

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition/lincheck"
)

func TestVerifyDoesNotCountATimedOutCheckAsAViolation(t *testing.T) {
	v := &verification{history: lincheck.NewHistory()}
	v.history.Record(0, lincheck.Input{Kind: lincheck.Read, Key: "stale"}, lincheck.Output{Found: true, Value: "never written"}, v.history.Now())
	var out strings.Builder
	v.printVerdictText(&cli.Program{Stdout: &out}, "not linearizable", []lincheck.Violation{{Key: "hard", Unsure: true}, {Key: "stale"}}, nil)
	if want := fmt.Sprintf("NOT LINEARIZABLE: 1 of %d keys had responses that cannot all be true, such as stale:", verifyKeys); !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want it to begin with %q", out.String(), want)
	}
}

func TestVerifyFailsIfTokenMayNotRead(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Served-By", "peer1")
		switch {
		case r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/db"):
			w.WriteHeader(http.StatusForbidden)
		case r.Method == http.MethodPost && r.URL.Path == "/db": // the client deletes by a batch
			w.Header().Set("Content-Type", "application/x-ndjson")
			fmt.Fprintln(w, `{"status":200}`)
		default:
			new(fakeNode).ServeHTTP(w, r)
		}
	}))
	defer server.Close()

	got := clitest.With(Verify).At(server.URL).Run(t, "", "verify", "--time", "100ms")
	if got.Status != cli.ExitError || got.Stdout != "" || !strings.Contains(got.Stderr, "Forbidden") {
		t.Errorf("got %+v, want the refused read as the error, and no verdict", got)
	}
}

func TestVerifyChecksListingsAgainstWrites(t *testing.T) {
	line := func(key, value string, version int) string {
		return fmt.Sprintf(`{"key":%q,"value":%q,"etag":"%d"}`+"\n", key, value, version)
	}
	current := line("v-0", "new", 2)

	for name, c := range map[string]struct {
		listing, want string
		passes        bool
	}{
		"right":         {current, "listings: 1 checked", true},
		"broken off":    {current[:9], "listings were not checked", true},
		"a missing key": {"", "a listing at peer1", false},
		"an old value":  {line("v-0", "old", 1), "a listing at peer1", false},
		"a phantom":     {current + line("v-1", "new", 2), "such as v-1", false},
		"a key twice":   {current + current, `has "v-0" after "v-0"`, false},
		"a foreign key": {current + line("w", "", 2), `has "w" after "v-0"`, false},
	} {
		v := &verification{prefix: "v-", history: lincheck.NewHistory()}
		v.txns.lists = lincheck.NewLists("v-list-", verifyLists)
		for i, value := range []string{"old", "new"} {
			write := lincheck.Input{Kind: lincheck.Write, Key: "v-0", Value: value}
			v.history.Record(0, write, lincheck.Output{Tag: versionTag(uint64(i + 1))}, v.history.Now())
		}

		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, c.listing) }))
		v.checkListing(t.Context(), verifiedNode{"peer1", client.New(server.URL)})
		server.Close()

		var out strings.Builder
		err := v.printVerdict(&cli.Program{Stdout: &out}, cli.OutputText)
		if (err == nil) != c.passes || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: got %v and %q, want %q", name, err, out.String(), c.want)
		}
	}
}

func TestVerifyFindsTheHostNameOfANode(t *testing.T) {
	lookup := func(_ context.Context, name string) ([]string, error) {
		if strings.HasPrefix(name, "node1") {
			return []string{"192.0.2.1"}, nil
		}
		return []string{"192.0.2.2"}, nil
	}
	peer := client.Peer{Name: "node2", Address: "192.0.2.2:9876"}
	for _, c := range []struct{ addr, certified, want string }{
		{"https://node1:9876", "node1 node2", "node2:9876"},
		{"https://node1.example.com:9876/dht", "*.example.com", "node2.example.com:9876"},
		{"https://node1:9876 second:1", "node1 second", "second:9876"},
		{"https://node1:9876", "node1", ""},
		{"https://node1:9876", "stranger.example.com", ""},
		{"https://node1.example:9876", "node2.example", ""},
	} {
		cert := &x509.Certificate{DNSNames: strings.Fields(c.certified)}
		if got := namedAddress(t.Context(), peer, hostsOf(strings.Fields(c.addr)), cert, lookup); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// A client that failed over would get stuck at other nodes, and its pause would count as an outage of its key.
func TestVerifyClientSticksToTheFirstOfSeveralAddresses(t *testing.T) {
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, `{"peers":[]}`)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer first.Close()
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("the second node got %s %s", r.Method, r.URL)
		w.Header().Set("DHT-Served-By", "peer2")
	}))
	defer second.Close()
	v := &verification{seed: client.New(first.URL, second.URL)}
	if err := v.findNodes(t.Context(), v.seed); err != nil {
		t.Fatal(err)
	}
	if _, err := v.randomNode().Get(t.Context(), "k"); err == nil {
		t.Error("a read succeeded, although its node is unavailable")
	}
}

func TestVerifyCountsNoOutageAfterRunEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &verification{history: lincheck.NewHistory()}
		time.Sleep(time.Second)

		v.endGaps()
		time.Sleep(verifyTimeout)
		v.recordResponse(0)

		if v.longestGap.Round(time.Millisecond) != time.Second {
			t.Errorf("got %v, want the second for which clients have asked", v.longestGap)
		}
	})
}

func TestVerifyDeletesItsKeysDespiteFrozenNode(t *testing.T) {
	frozen := httptest.NewUnstartedServer(nil)
	defer frozen.Close()
	var deletes atomic.Int32
	well := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			deletes.Add(1)
		}
		fmt.Fprintln(w, `{"status":200}`)
	}))
	defer well.Close()
	v := &verification{prefix: "verify-"}
	v.txns.lists = lincheck.NewLists("list-", verifyLists)
	v.nodes.Store(&verifiedNodes{usable: []verifiedNode{{Client: client.New(frozen.Listener.Addr().String())}, {Client: client.New(well.URL)}}})

	v.deleteKeys(t.Context())

	if want := verifyKeys + len(v.txns.lists.Keys()); int(deletes.Load()) != want {
		t.Errorf("got %d deletes, want %d", deletes.Load(), want)
	}
}
