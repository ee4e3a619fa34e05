package keys

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/term"
)

func TestGetEndsValueWithNewlineOnTerminal(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for value, want := range map[string]string{"v": "v\n", "v\n": "v\n", "": "\n"} {
		n.Run(t, "", "put", "k", value).Expect(t, "put", cli.ExitOK, "")
		var shown bytes.Buffer
		p := &cli.Program{Commands: dht, Stdout: &term.Writer{To: &shown}, Stderr: &shown, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + n.Address})}
		if status := p.Run(t.Context(), []string{"get", "k"}); status != cli.ExitOK || shown.String() != want {
			t.Errorf("%q: got exit status %d and %q, want %q", value, status, &shown, want)
		}
	}
}

func TestGetAndDelTakeSeveralKeys(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a", "b", "c"} {
		n.Run(t, "", "set", key, "value of "+key+"\n").Expect(t, "set", cli.ExitOK, "")
	}
	n.Run(t, "", "cat", "a", "c").Expect(t, "cat of two keys", cli.ExitOK, "value of a\nvalue of c\n")
	got := n.Run(t, "", "get", "a", "none", "c")
	got.Expect(t, "get of a missing key between two others", cli.ExitNotFound, "value of a\nvalue of c\n")
	if !strings.Contains(got.Stderr, `"none" has no value`) {
		t.Errorf("it printed %q", got.Stderr)
	}
	n.Run(t, "", "rm", "a", "c").Expect(t, "rm", cli.ExitOK, "")
	n.Run(t, "", "ls").Expect(t, "ls", cli.ExitOK, "b\n")
	n.Run(t, "", "rm", "--strict", "a", "b").Expect(t, "rm --strict", cli.ExitNotFound, "")
	n.Run(t, "", "ls").Expect(t, "ls", cli.ExitOK, "")
}

func TestGetWaitsForValue(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "get", "k", "--wait", "50ms").Expect(t, "a value that does not come", cli.ExitNotFound, "")
	result := make(chan clitest.Result, 1)
	go func() { result <- n.Run(t, "", "get", "k", "--wait", "20s") }()
	time.Sleep(50 * time.Millisecond) // if that is too short, the value is there already, which is fine
	n.Run(t, "", "put", "k", "v").Expect(t, "put", cli.ExitOK, "")
	(<-result).Expect(t, "a value that comes", cli.ExitOK, "v")
}

func TestGetSeparatesValues(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "a", "1").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "put", "b", "2").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "get", "a", "b").Expect(t, "no separator", cli.ExitOK, "12")
	for separator, want := range map[string]string{",": "1,2", `\t`: "1\t2", `\n`: "1\n2\n", "\n": "1\n2\n", `\0`: "1\x002\x00", `\\n`: `1\n2`} {
		n.Run(t, "", "get", "a", "b", "--separator", separator).Expect(t, separator, cli.ExitOK, want)
	}
	n.Run(t, "", "get", "a", "none", "b", "--separator", ",").Expect(t, "a missing key keeps its place", cli.ExitNotFound, "1,,2")
	n.RunOnTerminal(t, "", "get", "a", "b", "--separator", ",").Expect(t, "on a terminal", cli.ExitOK, "1,2\n")
}

// A prompt would block scripts that refresh a file, whenever they are started by hand or through ssh -t.
func TestGetReplacesFileWithoutAsking(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "app.conf")
	for _, value := range []string{"old", "new"} {
		n.Run(t, "", "put", "k", value).Expect(t, "put", cli.ExitOK, "")
		n.RunOnTerminal(t, "", "get", "k", "--file", file).Expect(t, "get", cli.ExitOK, "")
		got, err := os.ReadFile(file)
		if string(got) != value {
			t.Errorf("got %q, %v, want %q", got, err, value)
		}
	}
}
