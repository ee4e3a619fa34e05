package keys

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestAdviceForEmptyInputStoresItWithTheSameFlags(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	empty := filepath.Join(t.TempDir(), "output")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	refused := n.Run(t, "", "put", "--ttl", "1h", "--if-version", "absent", "--type", "text/plain", "--", "-report")
	_, advice, ok := strings.Cut(refused.Stderr, "COMMAND > FILE; dht ")
	if !ok || refused.Status != cli.ExitError {
		t.Fatalf("got %+v, want an error with a command line", refused)
	}

	line := clitest.SplitArgs(strings.Replace(strings.TrimSpace(advice), "FILE", empty, 1))
	n.Run(t, "", line...).Expect(t, advice, cli.ExitOK, "")
	n.Run(t, "", line...).Expect(t, "the same line, whose condition no longer holds", cli.ExitConditionFailed, "")
	stored := n.Run(t, "", "get", "-o", "json", "--", "-report").Stdout
	if !strings.Contains(stored, `"value":""`) || !strings.Contains(stored, `"type":"text/plain","ttl":`) {
		t.Errorf("got %s, want an empty value with the type and a TTL", stored)
	}
}

func TestAdviceForLiteralStarAcceptsEmptyPrefix(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, command := range []string{"keys", "get", "count", "du"} {
		line := []string{command, "--prefix", "certs/*.example.com/"}
		if got := n.Run(t, "", line...); got.Status != cli.ExitError || !strings.Contains(got.Stderr, "add --encoded") {
			t.Errorf("dht %s: got %+v, want an error that offers --encoded", line, got)
		}
		if got := n.Run(t, "", append(line, "--encoded")...); got.Status != cli.ExitOK {
			t.Errorf("dht %s --encoded: got %+v, want success", line, got)
		}
	}
}

func TestPrintedVersionOfMissingKeyLetsOnlyOnePutWin(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	read := n.Run(t, "", "get", "k", "--print-version")
	if read.Status != cli.ExitNotFound || read.Stderr != "absent\n" {
		t.Fatalf("got %+v, want exit status 3 and the version absent", read)
	}

	n.Run(t, "", "put", "--if-version", "absent", "k", "first").Expect(t, "first put", cli.ExitOK, "")
	n.Run(t, "", "put", "--if-version", "absent", "k", "second").Expect(t, "second put", cli.ExitConditionFailed, "")
	n.Run(t, "", "get", "k").Expect(t, "get", cli.ExitOK, "first")
}
