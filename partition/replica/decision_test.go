package replica

import (
	"fmt"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// decideOfEarlierTerm sends a primary the Decide of an attempt that began in the term before. The former primary may have
// aborted it, and only in memory, so it must be refused (T4).
func decideOfEarlierTerm() error {
	m := onePartition(1)
	m.Level = partition.TxnLevel
	n := newServingPrimary(m)
	s := &txn.Step{
		Kind: txn.Decide, Term: 10, Attempt: txn.Attempt{Term: 9, Deadline: NoIntent},
		Line: txn.Line{Op: partition.Op{Kind: partition.OpPut, Key: []byte("k")}}, Receipt: txn.Receipt{Committed: true},
	}
	n.clock.set(simTime, start)
	if err := n.Step(1, s, StepLookups{Receipt: Lookup{Read: true}}, start, 1000); err != nil {
		return err
	}
	if r := n.Ready(); r.Writes || len(r.Responses) != 1 || r.Responses[0].Reply.Status != txn.Aborted {
		return fmt.Errorf("T4: an attempt of an earlier term is not aborted: %+v", r)
	}
	return nil
}

func TestAttemptOfEarlierTermIsAborted(t *testing.T) {
	if err := decideOfEarlierTerm(); err != nil {
		t.Error(err)
	}
}
