package txn

import (
	"errors"
	"testing"

	"pipelinedht/partition"
)

func TestRecoveryCommitsIntentsOnlyIfTheirAttemptCommitted(t *testing.T) {
	refused := func(s *Step) {
		found(1)(s)
		s.Reply.Receipt.Committed = false
	}
	release := expect("release b1, release c1")

	for name, c := range map[string]struct {
		rounds    []round
		committed bool
		err       error
	}{
		"committed":            {rounds: []round{expect("abort 1", found(1)), expect("commit b1, commit c1")}, committed: true},
		"another attempt was":  {rounds: []round{expect("abort 1", found(2)), release}},
		"refused":              {rounds: []round{expect("abort 1", refused), release}},
		"not decided":          {rounds: []round{expect("abort 1", status(Aborted)), release}},
		"long after":           {rounds: []round{expect("abort 1", status(TooLate)), release}},
		"no word of a receipt": {rounds: []round{expect("abort 1", fails(partition.ErrUnknown))}, err: partition.ErrUnknown},
		"a Resolve fails": {
			rounds:    []round{expect("abort 1", found(1)), expect("commit b1, commit c1", done, fails(partition.ErrNotPrimary))},
			committed: true, err: partition.ErrNotPrimary,
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := &script{T: t, rounds: c.rounds}
			committed, err := Finish(cluster, Attempt{ID: partition.OpID{Counter: 1}}, [][]byte{[]byte("b"), []byte("c")}, false)
			if committed != c.committed || !errors.Is(err, c.err) || len(cluster.rounds) > 0 {
				t.Errorf("got %v, %v, with the rounds %v left", committed, err, cluster.rounds)
			}
		})
	}
}
