package keys

import (
	"io"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestAddUpdatesCounterWithinBounds(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, c := range []struct {
		line   string
		status int
		stdout string
	}{
		{"add hits", cli.ExitOK, "1\n"},
		{"add hits 41", cli.ExitOK, "42\n"},
		{"add hits -2", cli.ExitOK, "40\n"},
		{"add --min -5 hits -40 --max 100", cli.ExitOK, "0\n"},
		{"add hits -6 --min -5", cli.ExitConditionFailed, ""},
		{"incr hits 101 --max 100", cli.ExitConditionFailed, ""},
		{"get hits", cli.ExitOK, "0"},
		{"add limit --ttl 60s", cli.ExitOK, "1\n"},
		{"add -- -5 -1", cli.ExitOK, "-1\n"},
		{"add -5 -1", cli.ExitUsage, ""}, // a key that starts with '-' must follow "--"
		{"add --min -2", cli.ExitUsage, ""},
		{"add hits two", cli.ExitUsage, ""},
		{"put word two", cli.ExitOK, ""},
		{"add word", cli.ExitError, ""},
	} {
		n.Run(t, "", clitest.SplitArgs(c.line)...).Expect(t, "dht "+c.line, c.status, c.stdout)
	}

	if got := n.Run(t, "", "add", "hits", "101", "--max", "100").Stderr; !strings.Contains(got, "the counter stays 0") {
		t.Errorf("beyond the limit: got %q", got)
	}
}

// The error must say that the add took effect, or the caller would repeat it after exit status 1.
func TestAddReportsSumInErrorWhenStdoutFails(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	reader, closed := io.Pipe()
	reader.Close()
	var stderr strings.Builder
	p := &cli.Program{Commands: dht, Stdout: closed, Stderr: &stderr, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + n.Address})}
	if status := p.Run(t.Context(), []string{"add", "k", "5"}); status != cli.ExitError || !strings.Contains(stderr.String(), "the counter is now 5") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
}
