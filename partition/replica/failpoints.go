package replica

// failpoint names a rule of the protocol that can be broken on purpose, to show that tests notice. That takes the build
// tag failpoints. Without it Failpoint is always false, and the compiler removes the branches.
type failpoint string

const (
	readWithoutCheck failpoint = "read without check" // serve a read without the check after it
	readWithoutLease failpoint = "read without lease" // serve a read although a follower may have taken over
	ackAcrossTerms   failpoint = "ack across terms"   // count an acknowledgement of another term
	forgetUnknown    failpoint = "forget unknown"     // forget a proposal whose outcome is unknown
	growUnrequired   failpoint = "grow uncounted"     // propose a larger set before the learner is required
	grantBeforeUp    failpoint = "grant before up"    // grant a lease before this node's "peer up" is applied
	takeOverEarly    failpoint = "take early"         // take over after half of the takeover delay
	forgetCommitted  failpoint = "forget committed"   // discard committed entries that the primary lacks
	ownTime          failpoint = "own time"           // after a start, use the wall clock without asking peers
	assignClosed     failpoint = "give closed"        // assign closed timestamps if the wall clock is behind
	forgetSums       failpoint = "forget sums"        // after a failover, respond to a retried add without its sum
	dropAnyone       failpoint = "drop anyone"        // shrink the in-sync set to one node without a second opinion
	keepNothing      failpoint = "keep nothing"       // trim a log although a replica is offline

	// The rules of transactions, with their invariants in package txn. That has those of the coordinator.
	ignoreLocks    failpoint = "ignore locks"    // T1: execute a single write although its key is locked
	checkUnlocked  failpoint = "check unlocked"  // T1: take no lock for a check or a get
	forgetIntents  failpoint = "forget intents"  // T2: serve without loading the intents
	skipBarrier    failpoint = "skip barrier"    // T3: read without waiting for an intent
	forgetAborts   failpoint = "forget aborts"   // T4: decide an attempt that was aborted
	decideAnyTerm  failpoint = "decide any term" // T4: decide an attempt of an earlier term
	ignoreReceipts failpoint = "ignore receipts" // T4: decide a request again
	ignoreDeadline failpoint = "ignore deadline" // T5: decide an attempt after its deadline
	hideIntents    failpoint = "hide intents"    // T6: tell a sweeper of receipts that there is no intent
	splitPairs     failpoint = "split pairs"     // T8: send the entries of a pair apart
	resolveAsNew   failpoint = "resolve as new"  // T9: append an intent's write as if its timestamp were new
	watchHidden    failpoint = "watch hidden"    // T11: give hidden keys to watches
	listHidden     failpoint = "list hidden"     // T11: give hidden keys to listings
	writeHidden    failpoint = "write hidden"    // T11: let a client write a hidden key

	// These break the check of all partitions at once, in read_range.go.
	staleSummary     failpoint = "stale summary"      // keep the summary although a primary has changed
	listWithoutLease failpoint = "list without lease" // list although a follower may have taken over
	listUncommitted  failpoint = "list uncommitted"   // overlook uncommitted writes
	listLocked       failpoint = "list locked"        // overlook intents

	// These belong to package host, which the simulation here does not cover.
	WakeNobody     failpoint = "wake nobody"     // wake no waiters when a key changes
	SweepUnsettled failpoint = "sweep unsettled" // T6: delete an expired receipt although an intent needs it

	// These break incremental backups.
	SkipJournal    failpoint = "skip journal"    // take the log for all that has changed
	OmitDeletes    failpoint = "omit deletes"    // leave deleted keys out of an increment
	TrustPositions failpoint = "trust positions" // accept a position from before a rollback of the whole cluster
)
