package lincheck

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// Operations that are concurrent with the wrong response, or follow it, must not be blamed.
func TestExplainShowsFirstWrongResponse(t *testing.T) {
	h := NewHistory()
	h.byKey["register"] = []porcupine.Operation{
		operation(0, 1, Input{Kind: Write, Value: "a", TTL: 5 * time.Minute}, Output{Tag: `"1"`}),
		operation(2, 9, Input{Kind: Write, Value: "c"}, Output{Tag: `"3"`}),
		operation(2, 3, Input{Kind: Write, Value: "b", TTL: 20 * time.Second}, Output{Tag: `"2"`}),
		operation(3, math.MaxInt64, Input{Kind: Remove}, Output{Unknown: true}),
		operation(4, 5, Input{Kind: Read, Node: "peer1"}, Output{Found: true, Value: "a", Tag: `"1"`}),
		operation(10, 11, Input{Kind: Read}, Output{Found: true, Value: "a", Tag: `"1"`}),
	}
	text := h.Explain("register")
	_, wrong, _ := strings.Cut(text, "\n> ")
	if !strings.Contains(wrong, `peer1: read -> "a", version 1`) || !strings.Contains(wrong, "it has version 1, and version 2 was there") {
		t.Errorf("got %s", text)
	}
	if !strings.Contains(text, `"b" for 20s`) || strings.Contains(text, `"a" for`) {
		t.Errorf("want only the TTL that can end during a run, got %s", text)
	}
}
