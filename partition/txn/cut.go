package txn

import (
	"errors"

	"pipelinedht/partition"
)

// Consistent cuts
//
// A cut is a view of each partition, such that every transaction is in all of them or in none. A consistent backup reads
// one. Any node opens it, with three rounds of RPCs to all primaries. Each round starts when all have responded to the last:
//
//	Reserve    The primary checks that it serves its partitions and has space. So a dead node pauses nobody.
//	Pause      It refuses Prepares, and the Decides of attempts that have intents. It responds when it has no intent.
//	           -- call this moment M --
//	Open       It opens its views, checks that its pause, terms and leases still hold, and ends the pause.
//
// The views have exactly the transactions that were decided before M:
//
//   - The check in Open shows that each partition had one primary, which was paused, from before M until its view was
//     opened. So at M no partition has an intent.
//   - A transaction that was decided before M had made all its intents by then. They are gone, so its decision and its
//     Resolves are committed (T4), and all its writes are in the stores.
//   - Any other transaction writes to a partition only after a Prepare or a Decide there. The Prepare cannot be before
//     M, or its intent would still exist. From M until the view is open, both are refused.
//
// So a primary need not wait for the others to resume. Opening views in the Pause round would be faster, but they would
// then be as far apart as the slowest intent takes, and could have a transaction without a write that preceded it.
//
// Writes of one key, which need no intent, never pause. The cut has all that were acknowledged before M. Of those between
// M and the end of Open it may have any, so for them it is not one moment.

// CutID names a cut. It is random, and never 0.
type CutID uint64

// Cut is an open cut.
type Cut struct {
	ID      CutID
	Holders []partition.NodeID // by partition: the node that has its view
}

// View names the view of a partition in a cut. It stays at its holder if the partition moves.
type View struct {
	Cut    CutID
	Holder partition.NodeID
	// Changes restricts it to the keys that have changed after the entry Since. Deleted ones are read as tombstones.
	Changes bool
	Since   partition.EntryID
}

// ErrViewLost means that a cut cannot be read to its end. Only a new one helps.
var ErrViewLost = errors.New("the view of the consistent backup is lost")
