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

// startWithSecretFile starts a node whose secret file has this text. The program "" is the one under test.
func startWithSecretFile(t *testing.T, name, program, text string) *harness.Node {
	t.Helper()
	file := filepath.Join(harness.Dir(t, "secret"), "secret")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	return harness.StartSpec(t, harness.Spec{Name: name, Program: program, Durable: true, Args: []string{"--secret-file", file, "--partitions", "4"}})
}

func TestSecretFileIgnoresBOM(t *testing.T) {
	t.Parallel()
	plain, withBOM := startWithSecretFile(t, "plain", "", plainSecret), startWithSecretFile(t, "marked", "", secretWithBOM)
	must(t, withBOM.Join(plain.Contact()))
	harness.CheckPeers(t, plain, withBOM)
	if err := startWithSecretFile(t, "other", "", "\uFEFFthe secret of another cluster").Join(plain.Contact()); err == nil {
		t.Error("a node with another secret has joined")
	}
}

// TestSecretWithBOMSurvivesUpgrade starts from the last release that treated the BOM as part of the secret.
func TestSecretWithBOMSurvivesUpgrade(t *testing.T) {
	t.Parallel()
	old := harness.BuildCommit(t, "329308d1a48a61e9252433f7f655deb6b75d5aa1")
	var nodes []*harness.Node
	for _, name := range []string{"peer1", "peer2", "peer3"} {
		nodes = append(nodes, startWithSecretFile(t, name, old, secretWithBOM))
	}
	harness.JoinAll(t, nodes)
	for _, n := range nodes {
		must(t, n.Stop())
		n.SetProgram(harness.Program())
		n.Launch(n.Port)
		n.AwaitReady()
		harness.AwaitSettled(t, nodes)
		harness.Load(t, harness.NumberedPairs(n.Name, 20), nodes...)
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
