package router

import (
	"errors"
	"fmt"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
)

// The status shows retry causes even to tokens that have no permission to read keys.
func TestRetryCauseDoesNotRevealKey(t *testing.T) {
	routes := &Routes{Map: &partition.Map{Rows: make([]partition.Row, 1)}}
	for reason, want := range map[error]string{
		errors.New(`cannot read "secret" now`):                    "a retry: cannot read ",
		fmt.Errorf(`the key "secret" is %w`, partition.ErrLocked): latency.Lock,
	} {
		got := retryCause(routes, 0, fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)).What
		if got != want {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
