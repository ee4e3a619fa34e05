package keys

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestExpireSetsAndRemovesTTL(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "k", "v").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "expire", "k", "30").Expect(t, "expire", cli.ExitOK, "")
	if got := n.Run(t, "", "get", "k", "-o", "json").Stdout; !strings.Contains(got, `"value":"v"`) || !strings.Contains(got, `"ttl":30`) {
		t.Errorf("got %s", got)
	}
	n.Run(t, "", "expire", "k", "none").Expect(t, "expire never", cli.ExitOK, "")
	if got := n.Run(t, "", "get", "k", "-o", "json").Stdout; strings.Contains(got, "ttl") {
		t.Errorf("after expire none: got %s", got)
	}
	n.Run(t, "", "expire", "none", "30s").Expect(t, "expire of a missing key", cli.ExitNotFound, "")
}
