package data

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestBackupAndRestoreOfPrefixWithScopedToken(t *testing.T) {
	dir := t.TempDir()
	tokens, file := filepath.Join(dir, "tokens"), filepath.Join(dir, "backup")
	text := fmt.Sprintf("all %x read: write:\nusers %x read:users/ write:users/\n", sha256.Sum256([]byte("all")), sha256.Sum256([]byte("users")))
	if err := os.WriteFile(tokens, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4", "--tokens", tokens)
	runWith := func(token string, args ...string) clitest.Result {
		t.Setenv("DHT_TOKEN", token)
		return n.Run(t, "", args...)
	}
	says := func(got clitest.Result, status int, text string) {
		t.Helper()
		if got.Status != status || !strings.Contains(got.Stdout+got.Stderr, text) {
			t.Errorf("got %+v, want exit status %d and %q", got, status, text)
		}
	}

	for _, key := range []string{"users", "users/1", "users/2", "z"} {
		runWith("all", "put", key, "v").Expect(t, "put", cli.ExitOK, "")
	}

	says(runWith("users", "backup", file), cli.ExitError, "lacks the permission")
	says(runWith("users", "backup", file, "--prefix", "u"), cli.ExitError, "lacks the permission")
	says(runWith("users", "backup", file, "--prefix", "users/*"), cli.ExitError, "by prefix, run: dht backup "+file+" --prefix users/\n")
	runWith("users", "count", "--prefix", "users/").Expect(t, "count", cli.ExitOK, "2\n")
	says(runWith("users", "backup", file, "--encoded", "--prefix", "users%2F"), cli.ExitOK, `2 keys with the prefix "users/" in `+file)

	says(runWith("", "restore", "--check", file), cli.ExitOK, `a complete, consistent backup of the keys with the prefix "users/" in cluster`)
	says(runWith("", "restore", "--check", file, "--output", "json"), cli.ExitOK, `"users/"`)
	says(runWith("all", "restore", file, "--prefix", "z"), cli.ExitError, `has only the keys with the prefix "users/", so it has no keys with the prefix "z"`)
	says(runWith("all", "restore", file, "--prefix", "users/*"), cli.ExitError, "by prefix, run: dht restore "+file+" --prefix users/\n")

	runWith("all", "del", "users/1").Expect(t, "del", cli.ExitOK, "")
	says(runWith("users", "restore", file), cli.ExitOK, `this backup has only the keys with the prefix "users/"`)
	runWith("all", "keys").Expect(t, "keys", cli.ExitOK, "users\nusers/1\nusers/2\nz\n")
}

func TestBackupOfDepartedNodeDoesNotOverwriteClusterBackup(t *testing.T) {
	t.Parallel()
	member := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	n := dht.StartNode(t, nil, "--name", "peer2", "--partitions", "4")
	clitest.AwaitReady(t, member)
	clitest.AwaitReady(t, n)
	says := func(got clitest.Result, status int, text string) {
		t.Helper()
		if got.Status != status || !strings.Contains(got.Stdout+got.Stderr, text) {
			t.Errorf("got %+v, want exit status %d and %q", got, status, text)
		}
	}
	says(n.Run(t, "", "join", member.Address), cli.ExitOK, "")
	for i := range 20 {
		says(member.Run(t, "", "put", fmt.Sprint("k", i), "v"), cli.ExitOK, "")
	}
	nightly, own := filepath.Join(t.TempDir(), "nightly"), filepath.Join(t.TempDir(), "own")
	says(n.Run(t, "", "backup", nightly), cli.ExitOK, "20 keys")
	says(n.Run(t, "", "leave"), cli.ExitOK, "")

	says(n.Run(t, "", "backup", nightly), cli.ExitError, "was not replaced")
	says(n.Run(t, "", "backup", nightly, "--consistent=false"), cli.ExitError, "was not replaced")
	says(n.Run(t, "", "backup", nightly, "--yes", "--consistent=false", "--addr", n.Address+","+n.Address), cli.ExitError, "was not replaced")
	says(n.Run(t, "", "restore", "--check", nightly), cli.ExitOK, ": 20 keys")

	says(n.Run(t, "", "backup", own), cli.ExitOK, "")
	says(n.Run(t, "", "backup", own), cli.ExitOK, "")
	says(n.Run(t, "", "restore", "--check", own), cli.ExitOK, "backup of a node that had left its cluster")
	piped := n.Run(t, "", "backup", "-").Stdout
	says(member.Run(t, piped, "restore", "-"), cli.ExitOK, "has only the keys that the node kept")

	says(n.Run(t, "", "leave", "--alone"), cli.ExitOK, "")
	says(n.Run(t, "", "backup", nightly), cli.ExitError, "is a backup of another cluster")
	says(n.Run(t, "", "backup", nightly, "--yes"), cli.ExitOK, "")
}
