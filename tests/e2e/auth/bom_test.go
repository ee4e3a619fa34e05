//go:build e2e

package auth_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Editors on Windows save secrets, tokens and certificates with a byte order mark (BOM) and CR LF.

const (
	plainSecret   = "the secret of this cluster\n"
	secretWithBOM = "\uFEFFthe secret of this cluster\r\n"
)

// startWithSecretFile starts a node whose secret file has this text.
func startWithSecretFile(t *testing.T, name, text string) *harness.Node {
	t.Helper()
	file := filepath.Join(harness.Dir(t, "secret"), "secret")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	return harness.StartSpec(t, harness.Spec{Name: name, Durable: true, Args: []string{"--secret-file", file, "--partitions", "4"}})
}

// Both nodes derive a key during their first handshake, which is CPU-intensive. So this test does not run in parallel
// with the flood tests.
func TestSecretFileIgnoresBOM(t *testing.T) {
	plain, withBOM := startWithSecretFile(t, "plain", plainSecret), startWithSecretFile(t, "marked", secretWithBOM)
	must(t, withBOM.Join(plain.Contact()))
	harness.CheckPeers(t, plain, withBOM)
	if err := startWithSecretFile(t, "other", "\uFEFFthe secret of another cluster").Join(plain.Contact()); err == nil {
		t.Error("a node with another secret has joined")
	}
}

func TestTokenIgnoresBOMAndCarriageReturn(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path, "--partitions", "4"}})
	saved := "\uFEFF" + tokens.ByName["admin"] + "\r"
	tokens.ByName["saved"] = saved
	if r := tokens.RunAs(t, "saved", n, "put", "k", "v"); r.Exit != harness.ExitOK {
		t.Errorf("dht put: %+v", r)
	}
}

func TestCertificateFilesIgnoreBOM(t *testing.T) {
	t.Parallel()
	ca, other := harness.NewCA(t), harness.NewCA(t)
	ca.Issue("node", time.Hour)
	ca.Issue("web", time.Hour)
	withBOM := func(file string) string {
		text, err := os.ReadFile(file)
		must(t, err)
		return "\uFEFF" + string(text)
	}
	ca.Write("bundle.crt", []byte(withBOM(other.File("ca.crt"))+withBOM(ca.File("ca.crt"))))
	for _, name := range []string{"web.crt", "web.key"} {
		ca.Write(name, []byte(withBOM(ca.File(name))))
	}
	n := harness.NewNode(t, harness.Spec{Name: "peer1", Args: []string{
		"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"), "--tls-ca", ca.File("bundle.crt"), "--partitions", "4",
	}})
	n.Launch(harness.FreePort(t))
	n.AwaitLog("serves https://")
	r := harness.Shell(t, `DHT_CA=$1 DHT_CERT=$2 DHT_KEY=$3 "$0" put k v --addr "$4"`,
		ca.File("bundle.crt\r"), ca.File("web.crt\r"), ca.File("web.key\r"), n.Address())
	if r.Exit != harness.ExitOK {
		t.Errorf("got %+v", r)
	}
}
