package txn

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// The first phase stops at a line that fails, and never evaluates the anchor. Which of two failed conditions a client is
// told of would thus depend on the names of its keys. So a refused attempt checks the remaining lines, without locks.

// CheckLevel introduces the step Check, and refusals whose receipt has the result of one.
const CheckLevel partition.Level = 9

// CheckTimeout is how long a Sender waits for a Check. It allows for a round trip to a far zone and a pending write, but
// not for a failover: the outcome is known already.
const CheckTimeout = 250 * time.Millisecond

// refuse ends an attempt in which a line has failed, and returns the request's receipt.
func (co *coordinator) refuse() (Receipt, error) {
	var anchor Result
	checks, results := co.checkSteps(&anchor)
	co.releaseAll()

	if len(checks) > 0 {
		co.cluster.Send(checks...)
	}
	for i, s := range checks {
		if s.Err == nil && s.Reply.Result.Failed && !s.Reply.Result.NoNumber {
			*results[i] = s.Reply.Result
		}
	}

	if !co.hasIdempotencyKey() {
		return Receipt{Attempt: co.attempt.ID, Anchor: anchor}, nil // no retry will ask for it, so it is not stored
	}
	// The cause may be the effect of an earlier send, whose response then counts. Only the anchor's primary knows.
	return co.decide(co.refusalStep(anchor))
}

// checkSteps returns a Check for each line that may fail unnoticed, and where its result belongs.
//
// A counter that is no number has another status than a failed condition, and the first failed line sets that of the
// response. Checks must not change it, so they neither add to such a refusal nor report such a counter.
func (co *coordinator) checkSteps(anchor *Result) (steps []*Step, results []*Result) {
	hasNoNumber := slices.ContainsFunc(co.results, func(r Result) bool { return r.NoNumber })
	if hasNoNumber || co.cluster.Level() < CheckLevel {
		return nil, nil
	}

	check := func(line int, result *Result) {
		op := co.req.Lines[line].Op
		if op.Condition.Always() && op.Add.Min == nil && op.Add.Max == nil {
			return
		}

		op.Value = nil
		s := co.step(Check, Line{Op: op})
		s.MaxBytes = 0 // its response has no value
		steps = append(steps, s)
		results = append(results, result)
	}

	for position, line := range co.prepared {
		if !co.held[position] && !co.results[position].Failed {
			check(line, &co.results[position])
		}
	}
	check(co.anchor, anchor)
	return steps, results
}

// refusalStep returns the Decide that only records which lines have failed.
func (co *coordinator) refusalStep(anchor Result) *Step {
	dropSuccesses(co.results)
	s := co.decideStep(Line{Op: partition.Op{Key: co.keyOf(co.anchor)}})
	s.Receipt.Anchor = anchor
	return s
}
