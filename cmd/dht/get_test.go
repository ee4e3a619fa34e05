package main

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

func TestATerminalShowsAValueOnLinesOfItsOwn(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for value, want := range map[string]string{"v": "v\n", "v\n": "v\n", "": "\n"} {
		n.at(t, value, "put", "k").expect(t, "put", exitOK, "")
		var shown bytes.Buffer
		p := &program{stdout: &screen{to: &shown}, stderr: &shown, lookup: lookupIn([]string{"DHT_ADDR=" + n.address})}
		if status := p.run(t.Context(), []string{"get", "k"}); status != exitOK || shown.String() != want {
			t.Errorf("%q: got exit status %d and %q, want %q", value, status, &shown, want)
		}
	}
}

func TestSeveralKeysAtOnce(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"a", "b", "c"} {
		n.at(t, "", "set", key, "value of "+key+"\n").expect(t, "set", exitOK, "")
	}
	n.at(t, "", "cat", "a", "c").expect(t, "cat of two keys", exitOK, "value of a\nvalue of c\n")
	got := n.at(t, "", "get", "a", "none", "c")
	got.expect(t, "get of a missing key between two others", exitMissing, "value of a\nvalue of c\n")
	if !strings.Contains(got.stderr, `"none" has no value`) {
		t.Errorf("it printed %q", got.stderr)
	}
	n.at(t, "", "rm", "a", "c").expect(t, "rm", exitOK, "")
	n.at(t, "", "ls").expect(t, "ls", exitOK, "b\n")
	n.at(t, "", "rm", "--strict", "a", "b").expect(t, "rm --strict", exitMissing, "")
	n.at(t, "", "ls").expect(t, "ls", exitOK, "")
}

func TestGetWaitsForAValue(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	n.at(t, "", "get", "k", "--wait", "50ms").expect(t, "a value that does not come", exitMissing, "")
	result := make(chan ran, 1)
	go func() { result <- n.at(t, "", "get", "k", "--wait", "20s") }()
	time.Sleep(50 * time.Millisecond) // if that is too short, the value is there already, which is fine
	n.at(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	(<-result).expect(t, "a value that comes", exitOK, "v")
}
