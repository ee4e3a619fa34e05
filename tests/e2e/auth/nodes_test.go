//go:build e2e

package auth_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// expectJoinRejected starts a node that tries to join n, and waits until one line of its log contains all words.
// Waiting for the reason saves the test from guessing how long a rejection takes.
func expectJoinRejected(t *testing.T, what string, n *harness.Node, args []string, words ...string) {
	t.Helper()
	joiner := harness.NewNode(t, harness.Spec{Name: "stranger", Args: append([]string{"--join", n.Address()}, args...)})
	joiner.Launch(harness.FreePort(t))
	harness.Await(t, 20*time.Second, what+" logs why it is rejected", func() error {
		if err := joiner.CheckReady(); err == nil {
			return harness.Permanent(errors.New("it is ready"))
		}
		for line := range strings.Lines(joiner.Log()) {
			if containsAll(line, words) {
				return nil
			}
		}
		return errors.New(joiner.Log())
	})
	joiner.Kill()
	if names, err := n.Peers(); err != nil || len(names) != 1 {
		t.Errorf("%s: the cluster has the peers %q, %v", what, names, err)
	}
}

func containsAll(text string, words []string) bool {
	for _, word := range words {
		if !strings.Contains(text, word) {
			return false
		}
	}
	return true
}

// Clients without TLS need --plain, and nodes without the secret need --plain-nodes. These are separate decisions.
func TestAllowingPlaintextClientsDoesNotAdmitNodesWithoutSecret(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	ca.Write("secret", []byte("a secret of the tests"))
	secret, secured := []string{"--secret-file", ca.File("secret")}, []string{"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}

	n := harness.Start(t, "peer1", append(append(secured, secret...), "--plain")...)
	expectJoinRejected(t, "a node without the secret", n, nil, "rejects this node", "--plain-nodes")
	n.AwaitLog("--plain-nodes")
	expectStatus(t, "a client without TLS", n.Client, "/db/k", 200)

	first := harness.Start(t, "peer1", append(append(secured, secret...), "--plain-nodes")...)
	harness.CheckPeers(t, first, harness.Start(t, "peer2", "--join", first.Address()))
}

func TestNodeWithoutCredentialsCannotJoinNodeWithTokens(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	for want, args := range map[string][]string{"--secret-file": nil, "wrong cluster secret": {"--secret", harness.Secret, "--plain"}} {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: append(args, "--tokens", tokens.Path)})
		expectJoinRejected(t, "a node without credentials", n, nil, want)
	}
}

// Some settings look safe but admit everybody. The node warns about them at startup.
func TestInsecureSettingsLogWarnings(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Advertise: "node.example:9876"})
	for _, word := range []string{"an address on the network", "node.example", "openssl rand"} {
		n.AwaitLog(word)
	}
	tokens := harness.NewTokenFile(t)
	n = harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--insecure", "--tokens", tokens.Path}})
	n.AwaitLog("tokens do not protect this node")
}

// TestNodeCACannotAuthenticateClients adds the nodes' CA to --tls-ca while the node runs. The node must reject the file,
// because it could no longer distinguish the certificates of nodes and clients.
func TestNodeCACannotAuthenticateClients(t *testing.T) {
	t.Parallel()
	nodes, clients, tokens := harness.NewCA(t), harness.NewCA(t), harness.NewTokenFile(t)
	nodes.Issue("tls", time.Hour)
	text, err := os.ReadFile(tokens.Path)
	must(t, err)
	must(t, os.WriteFile(tokens.Path, append(text, "tls certificate read:\n"...), 0o600))
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path, "--node-certs", nodes.Dir,
		"--tls-cert", nodes.File("tls.crt"), "--tls-key", nodes.File("tls.key"), "--tls-ca", clients.File("ca.crt")}})

	clients.Write("ca.crt", append(clients.Read("ca.crt"), nodes.Read("ca.crt")...))
	harness.Await(t, 20*time.Second, "the status names the file", func() error {
		if r := tokens.RunAs(t, "admin", n, "status"); r.Exit == harness.ExitOK || !strings.Contains(r.Stdout, "peer1 cannot use "+clients.File("ca.crt")) {
			return fmt.Errorf("got exit status %d and %q", r.Exit, r.Stdout)
		}
		return nil
	})

	// The client listener reloads the file on its own, perhaps a moment later. Until then the TLS handshake fails.
	harness.Await(t, 20*time.Second, "a node's certificate has no permission", func() error {
		switch resp, err := nodes.Client(n, "tls").Do("GET", "/db/k", nil); resp.Status {
		case 401:
			return nil
		case 0:
			return err
		default:
			t.Fatalf("a client with a node's certificate got %d", resp.Status)
			return nil
		}
	})
}

func TestSecretFileHasSizeLimit(t *testing.T) {
	t.Parallel()
	r := harness.Exec(t, "", "serve", "--port", "0", "--secret-file", "/dev/zero")
	if r.Exit == harness.ExitOK || !strings.Contains(r.Stderr, "/dev/zero: it is larger than 64 MiB") {
		t.Errorf("got %+v", r)
	}
}
