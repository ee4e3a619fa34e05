package harness

import (
	"path/filepath"
	"strings"
)

// Secret is a value for --secret, without which a node with tokens has no peers.
const Secret = "a secret of the tests"

// TokenFile is a file for --tokens, and its tokens in plain text.
type TokenFile struct {
	Path   string
	ByName map[string]string
}

// NewTokenFile returns a file with one token, "admin", which has all permissions.
func NewTokenFile(t T) *TokenFile {
	t.Helper()
	tokens := &TokenFile{filepath.Join(Dir(t, "tokens"), "tokens"), make(map[string]string)}
	tokens.Add(t, "admin")
	return tokens
}

// Add appends a token, as the help of dht token describes.
func (tokens *TokenFile) Add(t T, name string, permissions ...string) {
	t.Helper()
	r := Shell(t, `file=$1; shift; "$0" token "$@" >> "$file"`, append([]string{tokens.Path, name}, permissions...)...)
	tokens.ByName[name] = strings.TrimSpace(r.Stderr)

	const tokenLength = 26
	if r.Exit != 0 || len(tokens.ByName[name]) != tokenLength {
		t.Fatalf("dht token: got exit status %d and %q", r.Exit, r.Stderr)
	}
}

// RunAs runs a command with the named token.
func (tokens *TokenFile) RunAs(t T, name string, n *Node, args ...string) Result {
	t.Helper()
	return Shell(t, `export DHT_TOKEN="$1" DHT_ADDR="$2"; shift 2; "$0" "$@"`, append([]string{tokens.ByName[name], n.Address()}, args...)...)
}
