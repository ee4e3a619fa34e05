package main

import (
	"strings"
	"testing"
)

func TestManyKeysAreDeletedIfTheUserAgrees(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.at(t, "v", "put", key).expect(t, "put", exitOK, "")
	}
	if got := n.at(t, "yes\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stderr, "add --yes") {
		t.Errorf("del -r without a terminal: got %+v", got)
	}
	if got := n.typed(t, "no\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stdout, `Delete 2 keys with the prefix "a/"?`) {
		t.Errorf("del -r, and no: got %+v", got)
	}
	n.at(t, "", "keys").expect(t, "keys", exitOK, "a/1\na/2\nb\n")
	if got := n.typed(t, "yes\n", "del", "-r", "a/"); got.status != exitOK || !strings.Contains(got.stderr, "2 keys deleted") {
		t.Errorf("del -r, and yes: got %+v", got)
	}
	n.at(t, "", "keys").expect(t, "keys", exitOK, "b\n")
	n.at(t, "", "del", "-r", "a/", "--strict", "--yes").expect(t, "del -r of nothing", exitMissing, "")
	n.at(t, "", "del", "--all", "--yes").expect(t, "del --all", exitOK, "")
	n.at(t, "", "keys").expect(t, "keys", exitOK, "")
}
