package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupAndRestoreOfPrefixWithScopedToken(t *testing.T) {
	dir := t.TempDir()
	tokens, file := filepath.Join(dir, "tokens"), filepath.Join(dir, "backup")
	text := fmt.Sprintf("all %x read: write:\nusers %x read:users/ write:users/\n", sha256.Sum256([]byte("all")), sha256.Sum256([]byte("users")))
	if err := os.WriteFile(tokens, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, nil, "--name", "peer1", "--partitions", "4", "--tokens", tokens)
	outFormat := func(token string, args ...string) cliResult {
		t.Setenv("DHT_TOKEN", token)
		return n.run(t, "", args...)
	}
	says := func(got cliResult, status int, text string) {
		t.Helper()
		if got.status != status || !strings.Contains(got.stdout+got.stderr, text) {
			t.Errorf("got %+v, want exit status %d and %q", got, status, text)
		}
	}
	for _, key := range []string{"users", "users/1", "users/2", "z"} {
		outFormat("all", "put", key, "v").expect(t, "put", exitOK, "")
	}
	says(outFormat("users", "backup", file), exitError, "lacks the permission")
	says(outFormat("users", "backup", file, "--prefix", "u"), exitError, "lacks the permission")
	says(outFormat("users", "backup", file, "--prefix", "users/*"), exitOK, "Type: dht backup FILE --prefix users/\n")
	outFormat("users", "count", "--prefix", "users/").expect(t, "count", exitOK, "2\n")
	says(outFormat("users", "backup", file, "--encoded", "--prefix", "users%2F"), exitOK, `2 keys with the prefix "users/" in `+file)
	says(outFormat("", "restore", "--check", file), exitOK, `a complete backup of the keys with the prefix "users/" in cluster`)
	says(outFormat("", "restore", "--check", file, "--output", "json"), exitOK, `"users/"`)
	says(outFormat("all", "restore", file, "--prefix", "z"), exitError, `has only the keys with the prefix "users/", and so none with the prefix "z"`)
	says(outFormat("all", "restore", file, "--prefix", "users/*"), exitOK, "Type: dht restore FILE --prefix users/\n")

	outFormat("all", "del", "users/1").expect(t, "del", exitOK, "")
	says(outFormat("users", "restore", file), exitOK, `this backup has only the keys with the prefix "users/"`)
	outFormat("all", "keys").expect(t, "keys", exitOK, "users\nusers/1\nusers/2\nz\n")
}

func TestBackupOfNodeThatHasLeftKeepsThatOfAnotherCluster(t *testing.T) {
	member := startNode(t, nil, "--name", "peer1", "--partitions", "4")
	n := startNode(t, nil, "--name", "peer2", "--partitions", "4")
	awaitReady(t, member)
	awaitReady(t, n)
	says := func(got cliResult, status int, text string) {
		t.Helper()
		if got.status != status || !strings.Contains(got.stdout+got.stderr, text) {
			t.Errorf("got %+v, want exit status %d and %q", got, status, text)
		}
	}
	says(n.run(t, "", "join", member.address), exitOK, "")
	for i := range 20 {
		says(member.run(t, "", "put", fmt.Sprint("k", i), "v"), exitOK, "")
	}
	nightly, own := filepath.Join(t.TempDir(), "nightly"), filepath.Join(t.TempDir(), "own")
	says(n.run(t, "", "backup", nightly), exitOK, "20 keys")
	says(n.run(t, "", "leave"), exitOK, "")

	says(n.run(t, "", "backup", nightly), exitError, "stays as it is")
	says(n.run(t, "", "backup", nightly, "--consistent"), exitError, "stays as it is")
	says(n.run(t, "", "backup", nightly, "--addr", n.address+","+n.address), exitError, "stays as it is")
	says(n.run(t, "", "restore", "--check", nightly), exitOK, ": 20 keys")

	says(n.run(t, "", "backup", own), exitOK, "")
	says(n.run(t, "", "backup", own), exitOK, "")
	says(n.run(t, "", "restore", "--check", own), exitOK, "backup of a node that had left its cluster")
	piped := n.run(t, "", "backup", "-").stdout
	says(member.run(t, piped, "restore", "-"), exitOK, "has only the keys that this node kept")

	says(n.run(t, "", "leave", "--alone"), exitOK, "")
	says(n.run(t, "", "backup", nightly), exitOK, "replaces one of cluster")
}
