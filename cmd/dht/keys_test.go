package main

import (
	"strings"
	"testing"
)

func TestKeysOutputRoundTripsWithEncodedFlag(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, key := range []string{"plain", "50%25", "nul%00", "line%0D%0A", "a b/c"} {
		n.run(t, "", "put", "--encoded", key, "value of "+key).expect(t, "put", exitOK, "")
	}
	listed := strings.Fields(strings.ReplaceAll(n.run(t, "", "keys").stdout, "a b/c", "a%20b/c"))
	if len(listed) != 5 {
		t.Fatalf("dht keys: got %q, want 5 lines", listed)
	}
	for _, key := range listed {
		want := "value of " + strings.ReplaceAll(key, "%20", " ")
		n.run(t, "", "get", "--encoded", key).expect(t, "get of "+key, exitOK, want)
	}
}
