package rpc

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"strings"
	"testing"
)

// Nodes of two releases work together during a rolling upgrade, so every message must match, byte for byte,
// what the last release wrote to testdata/release.txt.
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

	check := func(name string, body []byte, reencode func(sent []byte) (body []byte, err error)) {
		want, ok := sent[name]
		if delete(sent, name); !ok || !bytes.Equal(body, want) {
			t.Errorf("%s: %x is sent, the last release sends %x", name, body, want)
		}
		if body, err := reencode(want); err != nil || !bytes.Equal(body, want) {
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

	for name, resp := range sampleResponses() {
		check(name+" answer", join(EncodeResponse(resp.Call, resp.err)), func(sent []byte) ([]byte, error) {
			q := emptyCallLike(resp.Call)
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
