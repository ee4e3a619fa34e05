package replica

// failpoint names a rule of the protocol that can be left out, to show that tests notice. Only programs with the
// build tag failpoints can do this. In all others Failpoint is always false, and the compiler removes the switches.
type failpoint string

const (
	readWithoutCheck failpoint = "read without check" // answer a read without the check after it
	readWithoutLease failpoint = "read without lease" // answer a read though a copy may have taken over
	ackAcrossTerms   failpoint = "ack across terms"   // count an acknowledgement of another term
	forgetUnknown    failpoint = "forget unknown"     // give up on a proposal whose outcome is unknown
	growUnrequired   failpoint = "grow uncounted"     // propose a larger set before counting the learner
	grantBeforeUp    failpoint = "grant before up"    // grant before the own PeerUp is applied
	takeOverEarly    failpoint = "take early"         // take over when half of the promise has run out
	forgetCommitted  failpoint = "forget committed"   // throw away committed entries that the primary lacks
	ownTime          failpoint = "own time"           // after a start, use the time of day without asking
	assignClosed     failpoint = "give closed"        // give stamps that are closed, if the clock is behind
	forgetSums       failpoint = "forget sums"        // after a failover, answer a repeated add without its sum
	dropAnyone       failpoint = "drop anyone"        // shrink the in-sync set to one node without a second opinion
	keepNothing      failpoint = "keep nothing"       // trim a log although a replica is away

	// WakeNobody is a rule of package host, which the simulation here does not know.
	WakeNobody failpoint = "wake nobody" // wake no waiters when a key changes
)
