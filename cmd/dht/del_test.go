package main

import (
	"strings"
	"testing"
)

func TestDelRecursiveNeedsConfirmation(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.run(t, "v", "put", key).expect(t, "put", exitOK, "")
	}
	if got := n.run(t, "yes\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stderr, "add --yes") {
		t.Errorf("del -r without a terminal: got %+v", got)
	}
	if got := n.runOnTerminal(t, "no\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stdout, `Delete 2 keys with the prefix "a/"?`) {
		t.Errorf("del -r, and no: got %+v", got)
	}
	n.run(t, "", "keys").expect(t, "keys", exitOK, "a/1\na/2\nb\n")
	if got := n.runOnTerminal(t, "yes\n", "del", "-r", "a/"); got.status != exitOK || !strings.Contains(got.stderr, "2 keys deleted") {
		t.Errorf("del -r, and yes: got %+v", got)
	}
	n.run(t, "", "keys").expect(t, "keys", exitOK, "b\n")
	n.run(t, "", "del", "-r", "a/", "--strict", "--yes").expect(t, "del -r of nothing", exitNotFound, "")
	n.run(t, "", "del", "--all", "--yes").expect(t, "del --all", exitOK, "")
	n.run(t, "", "keys").expect(t, "keys", exitOK, "")
}
