package router

import (
	"fmt"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
)

// The status shows retry causes even to tokens that have no permission to read keys.
func TestRetryCauseDoesNotRevealKey(t *testing.T) {
	routes := &Routes{Map: &partition.Map{Table: make([]partition.Row, 1)}}
	for reason, want := range map[string]string{
		`cannot read "secret" now`:                    "a retry: cannot read ",
		`the key "secret" is locked by a transaction`: latency.Lock,
	} {
		got := retryCause(routes, 0, fmt.Errorf("%w: %s", partition.ErrUnavailable, reason)).What
		if got != want {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
