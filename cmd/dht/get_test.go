package main

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

func TestGetEndsValueWithNewlineOnTerminal(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for value, want := range map[string]string{"v": "v\n", "v\n": "v\n", "": "\n"} {
		n.run(t, value, "put", "k").expect(t, "put", exitOK, "")
		var shown bytes.Buffer
		p := &program{stdout: &terminalWriter{to: &shown}, stderr: &shown, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address})}
		if status := p.run(t.Context(), []string{"get", "k"}); status != exitOK || shown.String() != want {
			t.Errorf("%q: got exit status %d and %q, want %q", value, status, &shown, want)
		}
	}
}

func TestGetAndDelTakeSeveralKeys(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a", "b", "c"} {
		n.run(t, "", "set", key, "value of "+key+"\n").expect(t, "set", exitOK, "")
	}
	n.run(t, "", "cat", "a", "c").expect(t, "cat of two keys", exitOK, "value of a\nvalue of c\n")
	got := n.run(t, "", "get", "a", "none", "c")
	got.expect(t, "get of a missing key between two others", exitNotFound, "value of a\nvalue of c\n")
	if !strings.Contains(got.stderr, `"none" has no value`) {
		t.Errorf("it printed %q", got.stderr)
	}
	n.run(t, "", "rm", "a", "c").expect(t, "rm", exitOK, "")
	n.run(t, "", "ls").expect(t, "ls", exitOK, "b\n")
	n.run(t, "", "rm", "--strict", "a", "b").expect(t, "rm --strict", exitNotFound, "")
	n.run(t, "", "ls").expect(t, "ls", exitOK, "")
}

func TestGetWaitsForValue(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "get", "k", "--wait", "50ms").expect(t, "a value that does not come", exitNotFound, "")
	result := make(chan cliResult, 1)
	go func() { result <- n.run(t, "", "get", "k", "--wait", "20s") }()
	time.Sleep(50 * time.Millisecond) // if that is too short, the value is there already, which is fine
	n.run(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	(<-result).expect(t, "a value that comes", exitOK, "v")
}

func TestGetSeparatesValues(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "a", "1").expect(t, "put", exitOK, "")
	n.run(t, "", "put", "b", "2").expect(t, "put", exitOK, "")
	n.run(t, "", "get", "a", "b").expect(t, "no separator", exitOK, "12")
	for separator, want := range map[string]string{",": "1,2", `\t`: "1\t2", `\n`: "1\n2\n", "\n": "1\n2\n", `\0`: "1\x002\x00", `\\n`: `1\n2`} {
		n.run(t, "", "get", "a", "b", "--separator", separator).expect(t, separator, exitOK, want)
	}
	n.run(t, "", "get", "a", "none", "b", "--separator", ",").expect(t, "a missing key keeps its place", exitNotFound, "1,,2")
	n.runOnTerminal(t, "", "get", "a", "b", "--separator", ",").expect(t, "on a terminal", exitOK, "1,2\n")
}
