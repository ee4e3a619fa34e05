package main

import (
	"strings"
	"testing"
)

func TestExpireSetsAndRemovesTTL(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	n.run(t, "", "expire", "k", "30").expect(t, "expire", exitOK, "")
	if got := n.run(t, "", "get", "k", "-o", "json").stdout; !strings.Contains(got, `"value":"v"`) || !strings.Contains(got, `"ttl":30`) {
		t.Errorf("got %s", got)
	}
	n.run(t, "", "expire", "k", "none").expect(t, "expire never", exitOK, "")
	if got := n.run(t, "", "get", "k", "-o", "json").stdout; strings.Contains(got, "ttl") {
		t.Errorf("after expire none: got %s", got)
	}
	n.run(t, "", "expire", "none", "30s").expect(t, "expire of a missing key", exitNotFound, "")
}
