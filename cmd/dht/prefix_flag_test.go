package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestPrefixFlagSelectsKeysInEveryCommand(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.run(t, "", "put", key, "v").expect(t, "put", exitOK, "")
	}
	file := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct{ line, want string }{
		{"keys", "a/1\na/2\n"},
		{"keys --limit 1", "a/1\n"},
		{"count", "2\n"},
		{"get", "a/1\tv\na/2\tv\n"},
		{"get --limit 1", "a/1\tv\n"},
		{"export", n.run(t, "", "export", "a/").stdout},
		{"backup " + file, `2 keys with the prefix "a/"`},
		{"del --yes", ""},
		{"count", "0\n"},
		{"restore " + file, "2 keys are now"},
	} {
		got := n.run(t, "", append(splitArgs(c.line), "--prefix", "%61/", "--encoded")...)
		isWhole := strings.HasSuffix(c.want, "\n")
		if got.status != exitOK || !strings.HasPrefix(got.stdout, c.want) || isWhole && got.stdout != c.want {
			t.Errorf("dht %s --prefix a/: got %+v, want %q", c.line, got, c.want)
		}
	}
	n.runUntil(t, "put\ta/2\tv\n", "watch", "--prefix", "a/")
	n.run(t, "", "keys").expect(t, "keys", exitOK, "a/1\na/2\nb\n")
	if got := n.run(t, "", "keys", "--local", "--limit", "2"); strings.Count(got.stdout, "\n") != 2 {
		t.Errorf("keys --local --limit 2: got %+v", got)
	}
	if got := n.run(t, "", "backup", file, "--prefix", "a/", "--prefix", "b"); !strings.Contains(got.stderr, `only the last --prefix counts, which is "b"`) {
		t.Errorf("two prefixes: got %+v", got)
	}
}
