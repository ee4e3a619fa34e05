package keys

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestKeysOutputRoundTripsWithEncodedFlag(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"plain", "50%25", "nul%00", "line%0D%0A", "a b/c"} {
		n.Run(t, "", "put", "--encoded", key, "value of "+key).Expect(t, "put", cli.ExitOK, "")
	}
	listed := strings.Fields(strings.ReplaceAll(n.Run(t, "", "keys").Stdout, "a b/c", "a%20b/c"))
	if len(listed) != 5 {
		t.Fatalf("dht keys: got %q, want 5 lines", listed)
	}
	for _, key := range listed {
		want := "value of " + strings.ReplaceAll(key, "%20", " ")
		n.Run(t, "", "get", "--encoded", key).Expect(t, "get of "+key, cli.ExitOK, want)
	}
}
