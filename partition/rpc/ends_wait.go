package rpc

import (
	"slices"

	"pipelinedht/partition/txn"
)

// EndsWait reports whether other requests may be waiting for an encoded request: it commits, aborts or releases a
// transaction that holds locks, or takes a cut out of its pause. A node must accept it even while those others use up
// its budget for RPCs.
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

// freesNoLock reports whether a step is a Prepare, or decides a single write, which may be large and waits like any.
func freesNoLock(s *txn.Step) bool {
	return s.Kind == txn.Prepare || (s.Kind == txn.Decide && len(s.Receipt.Partitions) == 0)
}
