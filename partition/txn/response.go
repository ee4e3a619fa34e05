package txn

import (
	"cmp"
	"fmt"
	"slices"

	"pipelinedht/partition"
)

// resultsInRequestOrder returns a receipt's results for the client, in the order of the request's operations.
func (co *coordinator) resultsInRequestOrder(r *Receipt) []Result {
	results := make([]Result, len(co.req.Operations))
	for i, line := range co.prepared {
		res := r.Prepared[i]
		if res.AwaitsCommit && r.DecidedAt != 0 {
			res.Expires = r.DecidedAt.After(co.req.Operations[line].Op.TTL)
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

// setTTLs computes the remaining TTLs from the expiry times. It reads the clock only if some result has an expiry.
func (co *coordinator) setTTLs(results []Result) {
	if !slices.ContainsFunc(results, func(r Result) bool { return r.Expires != 0 }) {
		return
	}
	now, _ := co.cluster.Now()
	now = cmp.Or(now, co.deadline) // if the clock is unavailable, err towards a shorter TTL
	for i := range results {
		res := &results[i]
		if res.Expires != 0 {
			res.TTL = max(now.Until(res.Expires), 1)
		}
	}
}

// dropSuccesses clears the results of the successful operations of a rejected transaction.
func dropSuccesses(results []Result) {
	for i := range results {
		if !results[i].Failed {
			results[i] = Result{}
		}
	}
}

// readAnchorAgain rereads the value of a get after the reply to the Decide was lost. This is rare, so a receipt without
// an idempotency key does not store large values.
func (co *coordinator) readAnchorAgain(res *Result) error {
	key := co.keyOf(co.anchor)
	again, err := Execute(co.cluster, &Request{Operations: []Operation{{Op: partition.Op{Key: key}, Get: true}}})
	if err != nil || again.Results[0].Timestamp != res.Timestamp {
		return fmt.Errorf("%w: the transaction has taken effect, but the value that it read from %.100q can no longer be returned; "+
			"an idempotency key prevents this in future transactions",
			partition.ErrUnknown, key)
	}
	res.Value = again.Results[0].Value
	res.LacksValue = false
	return nil
}
