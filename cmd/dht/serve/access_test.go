package serve

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/auth"
	"pipelinedht/tests/harness"
)

// newTokensFile returns a tokens file, and its one token, which has all permissions.
func newTokensFile(t *testing.T) (path, token string) {
	t.Helper()
	token, line, err := auth.NewToken("admin", nil)
	harness.Must(t, err)
	path = filepath.Join(t.TempDir(), "tokens")
	harness.Must(t, os.WriteFile(path, []byte(line+"\n"), 0o600))
	return path, token
}

// clientOf returns a client of a ready node. An empty token means none.
func clientOf(t *testing.T, n *clitest.Node, token string) *harness.Client {
	t.Helper()
	c := harness.NewClient(n.Address)
	t.Cleanup(c.Close)
	c.Token = token
	harness.Await(t, 20*time.Second, "the node is ready", c.CheckReady)
	return c
}

// expectJoinRefused makes one node join another, and checks the reason for which that fails.
func expectJoinRefused(t *testing.T, joiner *harness.Client, contact, reason string) {
	t.Helper()
	if err := joiner.Join(contact); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("join %s: got %v, want a refusal with %q", contact, err, reason)
	}
}

func TestPlainWithoutCertificateStillRequiresSecret(t *testing.T) {
	guarded := dht.StartNode(t, nil, "--name", "peer1", "--secret", harness.Secret, "--plain")
	stranger := dht.StartNode(t, nil, "--name", "peer2")
	expectJoinRefused(t, clientOf(t, stranger, ""), "peer1:"+guarded.Address, "wrong cluster secret")
}

func TestNodeWithTokensAndNoSecretServesAlone(t *testing.T) {
	tokens, token := newTokensFile(t)
	for _, flag := range []string{"--plain", "--plain-nodes"} {
		guarded := dht.StartNode(t, nil, "--name", "peer1", "--tokens", tokens, flag)
		stranger := dht.StartNode(t, nil, "--name", "peer2")
		admin := clientOf(t, guarded, token)
		harness.Must(t, admin.Put("k", "protected"))

		expectJoinRefused(t, clientOf(t, stranger, ""), "peer1:"+guarded.Address, "--secret-file")
		expectJoinRefused(t, admin, "peer2:"+stranger.Address, "--secret-file")
		stranger.Run(t, "", "get", "k").Expect(t, "get at the node without tokens", cli.ExitNotFound, "")
	}
}

func TestClusterWithTokensStartsOnlyWithSecretOrInsecure(t *testing.T) {
	tokens, token := newTokensFile(t)
	dir := t.TempDir()
	first := dht.StartNode(t, nil, "--name", "peer1", "--tokens", tokens, "--data-dir", dir, "--insecure")
	second := dht.StartNode(t, nil, "--name", "peer2", "--tokens", tokens, "--data-dir", t.TempDir(), "--insecure")
	harness.Must(t, clientOf(t, second, token).Join("peer1:"+first.Address))
	first.Stop()

	for _, args := range [][]string{{"--data-dir", dir}, {"--in-memory", "--join", second.Address}} {
		got := dht.Run(t, "", nil, append([]string{"serve", "--name", "peer1", "--port", "0", "--tokens", tokens}, args...)...)
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, "--secret-file") {
			t.Errorf("with %q: got %+v, want a usage error that names --secret-file", args, got)
		}
	}
	dht.StartNode(t, nil, "--name", "peer1", "--tokens", tokens, "--data-dir", dir, "--secret", harness.Secret)
}

func TestLoneNodeWithTokensRestartsWithoutSecret(t *testing.T) {
	tokens, token := newTokensFile(t)
	args := []string{"--name", "peer1", "--tokens", tokens, "--data-dir", t.TempDir()}
	n := dht.StartNode(t, nil, args...)
	harness.Must(t, clientOf(t, n, token).Put("k", "v"))
	n.Stop()

	if value, _, err := clientOf(t, dht.StartNode(t, nil, args...), token).Get("k"); value != "v" {
		t.Errorf("after the restart: got %q (%v), want v", value, err)
	}
}

func TestServeRefusesEmptyCredentialVariable(t *testing.T) {
	for _, name := range []string{"DHT_SECRET", "DHT_SECRET_FILE", "DHT_NODE_CERTS", "DHT_TOKENS", "DHT_TLS_CA"} {
		for _, value := range []string{"", " \r"} {
			got := dht.Run(t, "", []string{name + "=" + value}, "serve", "--port", "0", "--tls-key", "key") // the key ends a node that accepts it
			if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, name+" is empty") {
				t.Errorf("%s=%q: got %+v, want a usage error that names the variable", name, value, got)
			}
		}
	}
}

func TestServeAcceptsEmptyVariableBesideOtherCredentialOrInsecure(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	harness.Must(t, os.WriteFile(secret, []byte("# made by the tests\n"+harness.Secret+"\n"), 0o600))
	tokens, _ := newTokensFile(t)
	empty := []string{"DHT_SECRET=", "DHT_NODE_CERTS=", "DHT_TOKENS=", "DHT_TLS_CA=", "DHT_TOKEN_FILE="}
	dht.StartNode(t, empty, "--name", "peer1", "--secret-file", secret, "--tokens", tokens)
	dht.StartNode(t, empty, "--name", "peer1", "--insecure")
}

// The shell splits an unquoted $(cat FILE) into words.
func TestServeDoesNotPrintSecondSecretOfCommandLine(t *testing.T) {
	const second = "0123456789abcdef0123456789abcdef"
	if got := dht.Run(t, "", nil, "serve", "--secret", harness.Secret, second); got.Status != cli.ExitUsage || strings.Contains(got.Stderr, second) {
		t.Errorf("got %+v, want a usage error without the secret", got)
	}
}

// A template leaves both variables empty if a proxy provides TLS. An empty certificate beside a key is a slip.
func TestServeRefusesEmptyCertificateVariableOnlyBesideKey(t *testing.T) {
	for key, want := range map[string]string{
		"DHT_TLS_KEY=":    "--tokens: ", // the missing file ends a node that accepts the variables
		"DHT_TLS_KEY=key": "must be given together",
	} {
		env := []string{"DHT_TLS_CERT=", key, "DHT_SECRET=" + harness.Secret, "DHT_TOKENS=" + filepath.Join(t.TempDir(), "none")}
		got := dht.Run(t, "", env, strings.Fields("serve --port 0 --in-memory --host 0.0.0.0 --advertise 127.0.0.1:1")...)
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: got %+v, want a usage error with %q", key, got, want)
		}
	}
}

// A template for any deployment sets these, and Kubernetes leaves the zone empty before version 1.35.
func TestServeAcceptsEmptyOptionalVariables(t *testing.T) {
	empty := []string{"DHT_JOIN=", "DHT_BOOTSTRAP_EXPECT=", "DHT_ZONE=", "DHT_ADVERTISE=", "DHT_CLUSTER_LABEL=", "DHT_ADDR=", "DHT_DATA_DIR="}
	dht.StartNode(t, empty, "--name", "peer1", "--data-dir", t.TempDir())
}

func TestServeRefusesPathOfSecretFileAsSecret(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	harness.Must(t, os.WriteFile(file, []byte(harness.Secret), 0o600))
	got := dht.Run(t, "", []string{"DHT_SECRET=" + file}, "serve", "--port", "0", "--tokens", os.DevNull) // no tokens end a node that accepts it
	if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, "name its file with --secret-file") {
		t.Errorf("got %+v, want a usage error that advises --secret-file", got)
	}
}
