package txn

import (
	"cmp"
	"fmt"
	"slices"

	"pipelinedht/partition"
)

// resultsByLine returns the results of a receipt as the client gets them, in the order of the request's lines.
func (co *coordinator) resultsByLine(r *Receipt) []Result {
	results := make([]Result, len(co.req.Lines))
	for i, line := range co.prepared {
		res := r.Prepared[i]
		if res.AwaitsCommit && r.DecidedAt != 0 {
			res.Expires = r.DecidedAt.After(co.req.Lines[line].Op.TTL)
		}
		res.AwaitsCommit = false
		results[line] = res
	}
	results[co.anchor] = r.Anchor

	if !r.Committed {
		dropSuccesses(results)
	}
	co.setTTLs(results)
	return results
}

// setTTLs derives the remaining TTLs from the expiries. It reads the clock only if there is one.
func (co *coordinator) setTTLs(results []Result) {
	if !slices.ContainsFunc(results, func(r Result) bool { return r.Expires != 0 }) {
		return
	}
	now, _ := co.cluster.Now()
	now = cmp.Or(now, co.deadline) // without the clock, rather report too little time than too much
	for i := range results {
		res := &results[i]
		if res.Expires != 0 {
			res.TTL = max(now.Until(res.Expires), 1)
		}
	}
}

// dropSuccesses clears the results of the lines that have not failed, in a transaction that takes no effect.
func dropSuccesses(results []Result) {
	for i := range results {
		if !results[i].Failed {
			results[i] = Result{}
		}
	}
}

// readAnchorAgain fills in the value of a get, which was lost with the reply to the Decide. A receipt without an
// idempotency key keeps no large value for so rare a case.
func (co *coordinator) readAnchorAgain(res *Result) error {
	key := co.keyOf(co.anchor)
	again, err := Execute(co.cluster, &Request{Lines: []Line{{Op: partition.Op{Key: key}, Get: true}}})
	if err != nil || again.Results[0].Stamp != res.Stamp {
		return fmt.Errorf("%w: the transaction has taken effect, but the value that it read of %.100q is lost; an idempotency key would keep it",
			partition.ErrUnknown, key)
	}
	res.Value = again.Results[0].Value
	res.LacksValue = false
	return nil
}
