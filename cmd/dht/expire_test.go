package main

import (
	"strings"
	"testing"
)

func TestAValueGetsAnotherTimeToLive(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	n.at(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	n.at(t, "", "expire", "k", "30").expect(t, "expire", exitOK, "")
	if got := n.at(t, "", "get", "k", "-o", "json").stdout; !strings.Contains(got, `"value":"v"`) || !strings.Contains(got, `"ttl":30`) {
		t.Errorf("got %s", got)
	}
	n.at(t, "", "expire", "k", "none").expect(t, "expire never", exitOK, "")
	if got := n.at(t, "", "get", "k", "-o", "json").stdout; strings.Contains(got, "ttl") {
		t.Errorf("after expire none: got %s", got)
	}
	n.at(t, "", "expire", "none", "30s").expect(t, "expire of a missing key", exitMissing, "")
}
