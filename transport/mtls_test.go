package transport_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// relay is a man in the middle. It forwards one connection and records its bytes.
type relay struct {
	mu       sync.Mutex
	captured bytes.Buffer
	upstream net.Conn // its connection to the target node
}

// Node 2 dials an attacker, who relays everything to node 1, so both nodes prove that they know the secret. Then the
// attacker tries to impersonate node 2.
func TestMTLSRelayCannotReadOrInject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		visits := make(chan string, 10)
		visited := &handler{visit: func(_ context.Context, _ transport.Identity, body []byte) []byte {
			visits <- string(body)
			return []byte("the reply")
		}}
		startPiped(t, network, newAddressBook(), 1, 1, visited)
		two := startPiped(t, network, newAddressBook(), 2, 1, &handler{})

		attacker := network.Listen("attacker:1")
		defer attacker.Close()
		r := new(relay)
		go r.run(t.Context(), network, attacker, "node1:1")

		if _, reply, err := two.Visit(t.Context(), "attacker:1", []byte("the request")); err != nil || string(reply) != "the reply" {
			t.Fatalf("visit through the relay: %q, error %v", reply, err)
		}
		if got := <-visits; got != "the request" {
			t.Fatalf("node 1 received %q", got)
		}

		r.mu.Lock()
		received, upstream := r.captured.String(), r.upstream
		r.mu.Unlock()
		if strings.Contains(received, "the request") || strings.Contains(received, "the reply") {
			t.Error("the relay can read the traffic")
		}

		go io.WriteString(upstream, rawFrame(2, 2, "a request of the attacker"))
		synctest.Wait()
		if len(visits) > 0 {
			t.Errorf("the relay impersonates node 2: %q", <-visits)
		}
	})
}

// run relays one connection, and keeps the upstream side open after the dialling node has hung up.
func (r *relay) run(ctx context.Context, network *pipenet.Net, l net.Listener, to string) {
	from, err := l.Accept()
	if err != nil {
		return
	}
	upstream, err := network.Dial(ctx, to)
	if err != nil {
		return
	}
	r.mu.Lock()
	r.upstream = upstream
	r.mu.Unlock()
	go r.copy(from, upstream)
	r.copy(upstream, from)
}

func (r *relay) copy(to io.Writer, from io.Reader) {
	buffer := make([]byte, 4096)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		r.mu.Lock()
		r.captured.Write(buffer[:n])
		r.mu.Unlock()
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// A node that dials an attacker must send nothing useful before the other side is authenticated.
func TestMTLSDialerVerifiesServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		l := network.Listen("attacker:1")
		defer l.Close()
		received := make(chan string, 1)
		go func() {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{newCA(t).issue(t, "x")}, NextProtos: []string{"pipelinedht-node"}})
			text, _ := io.ReadAll(s)
			received <- string(text)
		}()
		two := startPiped(t, network, newAddressBook(), 2, 1, &handler{})
		var refusal *transport.Refusal
		if _, _, err := two.Visit(t.Context(), "attacker:1", []byte("x")); !errors.As(err, &refusal) || refusal.Status != 401 {
			t.Errorf("error %v, want a refusal with 401", err)
		}
		if text := <-received; text != "" {
			t.Errorf("the attacker received %q", text)
		}
	})
}

// When a secret or CA is revoked, all connections that were authenticated by it are closed, whichever side dialled,
// and Raft's streams too. Nodes with the new credentials reconnect.
func TestMTLSRevocationClosesOpenConnections(t *testing.T) {
	for _, what := range []string{"secret", "certificate"} {
		t.Run(what, func(t *testing.T) {
			dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
			synctest.Test(t, func(t *testing.T) {
				write := func(dir string, _ *testCA, secret string) transport.CredentialsConfig {
					file := filepath.Join(dir, "secret")
					if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
						t.Fatal(err)
					}
					return transport.CredentialsConfig{SecretFile: file}
				}
				if what == "certificate" {
					write = func(dir string, a *testCA, _ string) transport.CredentialsConfig {
						a.write(t, dir, a)
						return transport.CredentialsConfig{CertDir: dir}
					}
				}

				before, after := newCA(t), newCA(t)
				network := pipenet.New()
				b := newAddressBook()
				var nodes []*node // the last one keeps the old credentials
				for i, dir := range dirs {
					nodes = append(nodes, startWithCredentials(t, network, b, partition.NodeID(i+1), write(dir, before, "the secret until today")))
				}
				call := func(from, to int) error {
					_, err := nodes[from].Call(t.Context(), nodes[to].id.Node, partition.Small, nil)
					return err
				}

				stream, err := nodes[2].StreamLayer().Dial(raft.ServerAddress(nodes[1].id.Node.String()), time.Second)
				if err != nil {
					t.Fatal(err)
				}
				received, err := nodes[1].StreamLayer().Accept()
				if err != nil {
					t.Fatal(err)
				}
				for _, pair := range [][2]int{{0, 1}, {2, 0}, {1, 2}} {
					if err := call(pair[0], pair[1]); err != nil {
						t.Fatal(err)
					}
				}

				for _, dir := range dirs[:2] {
					write(dir, after, "the secret from today on")
				}
				time.Sleep(5 * time.Second) // simulated

				if err := call(0, 1); err != nil {
					t.Errorf("the nodes do not connect again: %v", err)
				}
				for _, pair := range [][2]int{{2, 0}, {1, 2}} {
					if call(pair[0], pair[1]) == nil {
						t.Errorf("node %d still reaches %d, by the connection that they had", pair[0]+1, pair[1]+1)
					}
				}

				go io.WriteString(stream, "vote for me")
				if n, err := received.Read(make([]byte, 20)); err == nil {
					t.Errorf("%d bytes for Raft came through", n)
				}
			})
		})
	}
}

// A cluster without TLS gets a secret, node by node. Meanwhile Plain allows connections with and without TLS.
func TestMTLSRollsOutNodeByNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, secret := pipenet.New(), "the secret from today on"
		open := startWithCredentials(t, network, newAddressBook(), 1, transport.CredentialsConfig{})
		half := startWithCredentials(t, network, newAddressBook(), 2, transport.CredentialsConfig{Secret: secret, Plain: true})
		closed := startWithCredentials(t, network, newAddressBook(), 3, transport.CredentialsConfig{Secret: secret})
		expectConnectivity(t, open, half)
		expectConnectivity(t, half, closed)
		for _, pair := range [][2]*node{{open, closed}, {closed, open}} {
			if _, _, err := pair[0].Visit(t.Context(), pair[1].id.Address, nil); err == nil {
				t.Errorf("node %v visits %v, though only one of them has a secret", pair[0].id.Node, pair[1].id.Node)
			}
		}
	})
}

// Two nodes use mutual TLS with certificates from files, while their CA is replaced. In the end they expire.
func TestMTLSBetweenNodesSurvivesCARotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, before, after := pipenet.New(), newCA(t), newCA(t)
		var dirs []string
		var nodes []*node
		for id := partition.NodeID(1); id <= 2; id++ {
			dir := t.TempDir()
			before.write(t, dir, before)
			dirs = append(dirs, dir)
			nodes = append(nodes, startWithCredentials(t, network, newAddressBook(), id, transport.CredentialsConfig{CertDir: dir}))
		}

		strangers := t.TempDir()
		newCA(t).write(t, strangers, before)
		if _, err := transport.NewCredentials(transport.CredentialsConfig{CertDir: strangers}); err == nil {
			t.Error("a node starts with a certificate that its own CA has not signed")
		}

		change := func(issuer *testCA, trusted ...*testCA) {
			for _, dir := range dirs {
				issuer.write(t, dir, trusted...)
				time.Sleep(2 * time.Second) // simulated; the files are reloaded
				expectConnectivity(t, nodes[0], nodes[1])
			}
		}
		change(before, before, after)
		change(after, before, after)
		change(after, after)

		if _, _, err := startWithCredentials(t, network, newAddressBook(), 3, transport.CredentialsConfig{Secret: "no certificate but a secret"}).
			Visit(t.Context(), nodes[0].id.Address, nil); err == nil {
			t.Error("a node with a secret was let in")
		}

		time.Sleep(2 * time.Hour)
		if _, _, err := nodes[0].Visit(t.Context(), nodes[1].id.Address, nil); err == nil {
			t.Error("expired certificates are accepted")
		}
	})
}
