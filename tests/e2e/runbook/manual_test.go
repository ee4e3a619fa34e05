//go:build e2e

package runbook_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// block identifies a code block in docs/operations, by words that no other block on its page contains.
type block struct{ page, words string }

var (
	credentialsBlock = block{"production.md", "openssl rand"}
	certificateBlock = block{"production.md", "subjectAltName"}
	statusBlock      = block{"production.md", "dht status"}
	moveAsideBlock   = block{"recovery.md", "mv /var/lib/dht"}
	saveKeysBlock    = block{"recovery.md", "--cluster-label salvage"}
	restoreKeysBlock = block{"recovery.md", "dht restore peer3.dht"}
	readmitBlock     = block{"recovery.md", "dht leave --alone --addr"}
)

func (b block) text(t *testing.T) string {
	t.Helper()
	blocks := slices.DeleteFunc(harness.ReadPage(t, "docs/operations/"+b.page).Blocks, func(c harness.CodeBlock) bool {
		return !strings.Contains(c.Text, b.words)
	})
	if len(blocks) != 1 {
		t.Fatalf("%s has %d blocks with %q, want one", b.page, len(blocks), b.words)
	}
	return blocks[0].Text
}

// runIn runs commands in dir. As in a terminal, the shell continues after a command fails.
func runIn(t *testing.T, dir, commands string) harness.Result {
	t.Helper()
	bin := t.TempDir()
	must(t, os.Symlink(harness.Program(), filepath.Join(bin, "dht")))
	return harness.Shell(t, `PATH="$1:$PATH"; cd "$2"`+"\n"+commands, bin, dir)
}

// createCredentials creates the secret, the tokens and the CA of production.md in dir, and returns the tokens.
func createCredentials(t *testing.T, dir string) *harness.TokenFile {
	harness.Need(t, "openssl")
	harness.ExpectExit(t, runIn(t, dir, credentialsBlock.text(t)), harness.ExitOK)

	tokens := &harness.TokenFile{Path: filepath.Join(dir, "tokens"), ByName: make(map[string]string)}
	for _, name := range []string{"admin", "shop", "backup"} {
		text, err := os.ReadFile(filepath.Join(dir, name+".token"))
		must(t, err)
		tokens.ByName[name] = strings.TrimSpace(string(text))
	}
	return tokens
}

// issueCertificate gives the node a certificate for address, from the CA in dir.
func (n *node) issueCertificate(dir, address string) {
	harness.ExpectExit(n.t, runIn(n.t, dir, "NAME="+n.name+" ADDRESS="+address+"\n"+certificateBlock.text(n.t)), harness.ExitOK)
	n.env["DHT_TLS_CERT"] = filepath.Join(dir, n.name+".crt")
	n.env["DHT_TLS_KEY"] = filepath.Join(dir, n.name+".key")
}

// tryPaste runs commands about n in the operator's shell of production.md. It replaces only the examples' node name,
// data directory and spare port. The nodes must have TLS.
func (p *production) tryPaste(n *node, commands string) harness.Result {
	p.t.Helper()
	variables := "NODES=" + strings.Join(p.addresses(), ",") + " NODE=" + n.address + " MEMBER=" + p.nodes[1].address
	exports, _, _ := strings.Cut(statusBlock.text(p.t), "\n")
	examples := strings.NewReplacer("peer3", n.name, "/var/lib/dht", n.dataDir, "PORT=9877 ", "PORT="+strconv.Itoa(harness.FreePort(p.t))+" ")
	return runIn(p.t, p.home, variables+"\n"+exports+"\n"+examples.Replace(commands))
}

// paste runs blocks like tryPaste, and fails the test if one of them fails.
func (p *production) paste(n *node, blocks ...block) {
	p.t.Helper()
	for _, b := range blocks {
		harness.ExpectExit(p.t, p.tryPaste(n, b.text(p.t)), harness.ExitOK)
	}
}
