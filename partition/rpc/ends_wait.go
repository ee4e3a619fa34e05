package rpc

import (
	"slices"

	"pipelinedht/partition/txn"
)

// EndsWait reports whether an encoded request may unblock other requests, for example by committing, aborting or
// releasing a transaction that holds locks, or by ending a cut's pause. A node must accept such a request even while
// the blocked requests use up its RPC budget.
func EndsWait(body []byte) bool {
	if len(body) == 0 {
		return false
	}
	switch newCall(body[0]).(type) {
	case *Running, *CutStep, *OldestIntents:
		return true
	case *Steps:
		req, err := DecodeRequest(body)
		return err == nil && !slices.ContainsFunc(req.(*Steps).Steps, freesNoLock)
	}
	return false
}

// freesNoLock reports whether a step is a Prepare or the Decide of a single write. Such a Decide may be large, and
// waits like any other write.
func freesNoLock(s *txn.Step) bool {
	return s.Kind == txn.Prepare || (s.Kind == txn.Decide && len(s.Receipt.Partitions) == 0)
}
