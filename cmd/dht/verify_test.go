package main

import (
	"fmt"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/lincheck"
)

func TestVerifyDoesNotCountATimedOutCheckAsAViolation(t *testing.T) {
	v := &verification{history: lincheck.NewHistory()}
	v.history.Record(0, lincheck.Input{Kind: lincheck.Read, Key: "stale"}, lincheck.Output{Found: true, Value: "never written"}, v.history.Now())
	var out strings.Builder
	v.printVerdictText(&program{stdout: &out}, "not linearizable", []lincheck.Violation{{Key: "hard", Unsure: true}, {Key: "stale"}})
	if want := fmt.Sprintf("NOT LINEARIZABLE: 1 of %d keys had responses that cannot all be true, such as stale:", verifyKeys); !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want it to begin with %q", out.String(), want)
	}
}
