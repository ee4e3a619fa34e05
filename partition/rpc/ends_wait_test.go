package rpc

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestRequestsThatUnblockWaitersAreRecognized(t *testing.T) {
	step := func(kind txn.StepKind, intentsIn ...partition.ID) Call {
		return &Steps{Steps: []*txn.Step{{Kind: kind, Term: 1, Receipt: txn.Receipt{Partitions: intentsIn}}}}
	}

	for name, c := range map[string]struct {
		call Call
		want bool
	}{
		"resolve":            {step(txn.Resolve), true},
		"abort":              {step(txn.Abort), true},
		"commit":             {step(txn.Decide, 7), true},
		"is it running":      {&Running{}, true},
		"the end of a pause": {&CutStep{Kind: ReleaseCut}, true},
		"prepare":            {step(txn.Prepare), false},
		"idempotent write":   {step(txn.Decide), false},
		"read":               {&Read{Key: []byte("k")}, false},
	} {
		head, rest := EncodeRequest(c.call)
		if got := EndsWait(append(head, rest...)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}

	for _, body := range []string{"", "t", "t\xff", "{"} {
		if EndsWait([]byte(body)) {
			t.Errorf("the malformed request %q ends waits", body)
		}
	}
}
