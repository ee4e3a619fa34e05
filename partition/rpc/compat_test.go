package rpc

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"strings"
	"testing"
)

// TestWireFormatMatchesLastRelease compares the messages with those of the last release, which are in
// testdata/release.txt. Nodes of both releases work together while a cluster is upgraded.
func TestWireFormatMatchesLastRelease(t *testing.T) {
	text, err := os.ReadFile("testdata/release.txt")
	if err != nil {
		t.Fatal(err)
	}
	sent := make(map[string][]byte)
	for line := range strings.Lines(string(text)) {
		if name, code, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			if sent[name], err = hex.DecodeString(code); err != nil {
				t.Fatal(err)
			}
		}
	}
	check := func(name string, body []byte, again func(sent []byte) (body []byte, err error)) {
		want, ok := sent[name]
		if delete(sent, name); !ok || !bytes.Equal(body, want) {
			t.Errorf("%s: %x is sent, the last release sends %x", name, body, want)
		}
		if body, err := again(want); err != nil || !bytes.Equal(body, want) {
			t.Errorf("%s: the last release's %x is taken for %x, %v", name, want, body, err)
		}
	}
	for name, q := range sampleRequests() {
		check(name, join(EncodeRequest(q)), func(sent []byte) ([]byte, error) {
			q, err := DecodeRequest(sent)
			if err != nil {
				return nil, err
			}
			return join(EncodeRequest(q)), nil
		})
	}
	for name, a := range sampleResponses() {
		check(name+" answer", join(EncodeResponse(a.Call, a.err)), func(sent []byte) ([]byte, error) {
			q := emptyCallLike(a.Call)
			err := DecodeResponse(q, sent)
			if errors.Is(err, errMalformedResponse) {
				return nil, err
			}
			return join(EncodeResponse(q, err)), nil
		})
	}
	for name := range sent {
		t.Errorf("%s is not tested", name)
	}
}
