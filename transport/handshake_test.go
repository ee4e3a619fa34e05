package transport_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

const (
	goodHello = `{"from":{"cluster":"00000000000000c1","node":"0000000000000002","incarnation":1,"address":"127.0.0.1:1"},` +
		`"kind":"small","target":"0000000000000001","serial":1}`
	goodHead = "GET " + transport.Path + " HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: pipelinedht/5\r\nDht-Hello: "
)

// sendHello sends a handshake request and returns the response. edits are pairs of old and new text in the request.
func sendHello(t testing.TB, c net.Conn, edits ...string) *http.Response {
	t.Helper()
	text := goodHead + goodHello + "\r\n\r\n"
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(text, edits[i]) {
			t.Fatalf("no %s in %s", edits[i], text)
		}
		text = strings.Replace(text, edits[i], edits[i+1], 1)
	}
	go io.WriteString(c, text)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

// rawHandshake connects to node 1 by hand, without TLS. Its serial is 5, unless edits say otherwise.
func rawHandshake(t testing.TB, network *pipenet.Net, address string, from partition.NodeID, lane partition.Lane, edits ...string) net.Conn {
	t.Helper()
	c, err := network.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if len(edits) == 0 {
		edits = []string{`"serial":1`, `"serial":5`}
	}
	resp := sendHello(t, c, append(edits, "0000000000000002", from.String(), "small", lane.String())...)
	if resp.StatusCode != http.StatusSwitchingProtocols {
		c.Close()
		return refusedConn{c, resp.StatusCode}
	}
	if self := resp.Header.Get("Dht-Hello"); !strings.Contains(self, `"node":"0000000000000001"`) {
		t.Errorf("node 1 says %s", self)
	}
	return c
}

// refusedConn is what rawHandshake returns if the node refused.
type refusedConn struct {
	net.Conn
	status int
}

func TestHandshakeRefusalHasStatusAndReason(t *testing.T) {
	with := func(c *transport.Credentials) func(*transport.Config) {
		return func(cfg *transport.Config) { cfg.Credentials = c }
	}
	cases := []struct {
		name           string
		dialler, other func(*transport.Config)
		target         partition.NodeID
		status         int
		reason         string
	}{
		{"another cluster", func(c *transport.Config) { c.Self.Cluster++ }, nil, 1, http.StatusConflict, "belongs to cluster"},
		{"not the target node", nil, nil, 7, http.StatusMisdirectedRequest, "this is node 0000000000000001, not 0000000000000007"},
		{"wrong secret", with(theirs), with(ours), 1, http.StatusUnauthorized, "wrong cluster secret"},
		{"wrong secret and another cluster", func(c *transport.Config) { c.Self.Cluster++; c.Credentials = theirs }, with(ours), 1,
			http.StatusUnauthorized, "wrong cluster secret"},
		{"no secret", nil, with(ours), 1, http.StatusUnauthorized, "wrong cluster secret"},
		{"a secret that the peer does not have", with(ours), nil, 1, http.StatusUnauthorized, "connects without a secret"},
		{"its own id", func(c *transport.Config) { c.Self.Node = 1 }, nil, 1, http.StatusConflict, "connects to itself"},
		{"an address without a port", func(c *transport.Config) { c.Self.Address = "no port" }, nil, 1, http.StatusBadRequest, "malformed handshake"},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := pipenet.New()
				h, ch := collect(1)
				serveNode(t, newAddressBook(), network.Listen("one:1"), 1, h, c.other)
				dialling := serveNode(t, newAddressBook(), network.Listen("two:1"), 2, &handler{}, func(cfg *transport.Config) {
					cfg.Dial = network.Dial
					cfg.Resolve = func(partition.NodeID) (string, partition.Incarnation, bool) { return "one:1", 1, true }
					if c.dialler != nil {
						c.dialler(cfg)
					}
				})

				dialling.Send(c.target, partition.Small, []byte("x"))
				_, err := dialling.Call(t.Context(), c.target, partition.Small, []byte("x"))
				var refusal *transport.Refusal
				if !errors.Is(err, wire.ErrNotSent) || !errors.As(err, &refusal) {
					t.Fatalf("error %v, want wire.ErrNotSent and a Refusal", err)
				}
				if refusal.Status != c.status || !strings.Contains(refusal.Reason, c.reason) {
					t.Errorf("status %d, reason %q; want %d and %q", refusal.Status, refusal.Reason, c.status, c.reason)
				}
				if len(ch) > 0 {
					t.Error("a message came through")
				}
			})
		})
	}
}

func TestHandshakeRejectsMalformedRequests(t *testing.T) {
	cases := []struct {
		name   string
		edits  []string
		status int
		reason string
	}{
		{"a good one", nil, 101, ""},
		{"a browser", []string{"Upgrade: pipelinedht/5\r\n", ""}, 426, "for other nodes"},
		{"another method", []string{"GET", "POST"}, 426, "for other nodes"},
		{"a later protocol version", []string{"pipelinedht/5", "pipelinedht/6"}, 426, "run the same release"},
		{"an unknown kind", []string{"small", "smell"}, 400, "no such kind"},
		{"no hello", []string{goodHello, ""}, 400, "malformed"},
		{"half a hello", []string{`"serial"`, ""}, 400, "malformed"},
		{"a short cluster id", []string{"00000000000000c1", "c1"}, 400, "cluster id"},
		{"node zero", []string{"0000000000000002", "0000000000000000"}, 400, "node ID is zero"},
		{"a negative incarnation", []string{`"incarnation":1`, `"incarnation":-1`}, 400, "incarnation"},
		{"an incarnation after which there is none", []string{`"incarnation":1`, `"incarnation":18446744073709551615`}, 400, "incarnation"},
		{"an address without a port", []string{"127.0.0.1:1", "127.0.0.1"}, 400, "address"},
		{"a very long address", []string{"127.0.0.1:1", strings.Repeat("a", 300) + ":1"}, 400, "address of 302 bytes"},
		{"a lane to any node", []string{"0000000000000001", "0000000000000000"}, 400, "must name the node"},
		{"a body", []string{"\r\n\r\n", "\r\nContent-Length: 3\r\n\r\nabc"}, 400, "no body"},
		{"a chunked body", []string{"\r\n\r\n", "\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"}, 400, "no body"},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := pipenet.New()
				serveNode(t, newAddressBook(), network.Listen("one:1"), 1, &handler{}, nil)
				conn, err := network.Dial(t.Context(), "one:1")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()

				resp := sendHello(t, conn, c.edits...)
				text := make([]byte, max(resp.ContentLength, 0))
				io.ReadFull(resp.Body, text)
				if resp.StatusCode != c.status || !strings.Contains(string(text), c.reason) {
					t.Errorf("%s %q, want %d and %q", resp.Status, text, c.status, c.reason)
				}
			})
		})
	}
}

func TestDelayedHandshakeDoesNotReplaceNewerConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		serveNode(t, newAddressBook(), network.Listen("one:1"), 1, &handler{}, nil)
		later := rawHandshake(t, network, "one:1", 2, partition.Small, `"serial":1`, `"serial":5`)
		earlier := rawHandshake(t, network, "one:1", 2, partition.Small, `"serial":1`, `"serial":4`)
		if refused, ok := earlier.(refusedConn); !ok || refused.status != http.StatusConflict {
			t.Error("the earlier one was not refused with 409")
		}
		go io.WriteString(later, rawFrame(2, 1, "still here"))
		want := rawFrame(3, 1, "still here")
		got := make([]byte, len(want))
		if _, err := io.ReadFull(later, got); err != nil || string(got) != want {
			t.Errorf("the later one replies %q, error %v", got, err)
		}
		if _, refused := rawHandshake(t, network, "one:1", 2, partition.Small, `"serial":1`, `"serial":6`).(refusedConn); refused {
			t.Error("one still later was refused")
		}
		if _, err := io.ReadAll(later); err != nil {
			t.Errorf("the one in between is still open: %v", err)
		}
	})
}

func TestOnlyValidHandshakeYieldsTargetAndSender(t *testing.T) {
	cases := []struct {
		target, kind string
		node, from   partition.NodeID
	}{
		{"00000000000000ab", "raft", 0xab, 2},
		{"0000000000000000", "visit", 0, 2},
		{"0000000000000000", "raft", 0, 0},
		{"nonsense", "raft", 0, 0},
	}
	for _, c := range cases {
		r := httptest.NewRequest(http.MethodGet, transport.Path, nil)
		r.Header.Set("Dht-Hello", strings.NewReplacer("0000000000000001", c.target, "small", c.kind).Replace(goodHello))
		var nobody *transport.Credentials
		if node, from := nobody.Target(r); node != c.node || from.Node != c.from {
			t.Errorf("target %s kind %s: %v from %v; want %v from %v", c.target, c.kind, node, from.Node, c.node, c.from)
		}
		if node, from := ours.Target(r); node != 0 || from.Node != 0 {
			t.Errorf("an unauthenticated request counts as from %v, for %v", from.Node, node)
		}
	}
}

func TestHandshakeWithoutHijackReturns505(t *testing.T) {
	one := startNode(t, newAddressBook(), 1, &handler{}, nil)
	r := httptest.NewRequest(http.MethodGet, transport.Path, nil)
	r.Header = http.Header{"Upgrade": {"pipelinedht/5"}, "Dht-Hello": {goodHello}}
	w := httptest.NewRecorder() // has no Hijack, like an HTTP/2 stream
	one.ServeHTTP(w, r)
	if w.Code != http.StatusHTTPVersionNotSupported {
		t.Errorf("status %d, want 505", w.Code)
	}
}
