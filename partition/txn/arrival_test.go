package txn

import (
	"errors"
	"strings"
	"testing"

	"pipelinedht/partition"
)

type fakeArrival struct{ stale bool }

func (a fakeArrival) IsStale() bool { return a.stale }

func TestStaleRequestIsRejectedOnlyIfItHasIdempotencyKey(t *testing.T) {
	for _, c := range []struct {
		idempotencyKey string
		stale          bool
		want           error
	}{
		{"k", true, ErrStale},
		{"k", false, nil},
		{"", true, nil},
	} {
		cluster := &script{T: t, now: 1, rounds: []round{expect("decide a1")}}
		lines := []Operation{{Op: partition.Op{Key: []byte("a")}}}
		_, err := Execute(cluster, &Request{Operations: lines, IdempotencyKey: c.idempotencyKey, Arrival: fakeArrival{c.stale}})
		if !errors.Is(err, c.want) || (err != nil && len(cluster.sent) > 0) {
			t.Errorf("%+v: got %v after %d steps", c, err, len(cluster.sent))
		}
	}
}

func TestErrStaleKeepsTextThatClientsMatch(t *testing.T) {
	if !strings.Contains(ErrStale.Error(), "this node was paused") {
		t.Errorf("the Go client would not send its write again after %q", ErrStale)
	}
}
