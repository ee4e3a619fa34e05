package replica

// breakage names a rule of the protocol that can be left out, to show that tests notice. Only programs with the
// build tag breakage can do this. In all others Breaks is always false, and the compiler removes the switches.
type breakage string

const (
	readWithoutCheck breakage = "read without check" // answer a read without the check after it
	readWithoutLease breakage = "read without lease" // answer a read though a copy may have taken over
	ackAcrossTerms   breakage = "ack across terms"   // count an acknowledgement of another term
	forgetUnknown    breakage = "forget unknown"     // give up on a proposal whose outcome is unknown
	growUncounted    breakage = "grow uncounted"     // propose a larger set before counting the learner
	grantBeforeUp    breakage = "grant before up"    // grant before the own PeerUp is applied
	takeEarly        breakage = "take early"         // take over when half of the promise has run out
	forgetCommitted  breakage = "forget committed"   // throw away committed entries that the primary lacks
	ownTime          breakage = "own time"           // after a start, use the time of day without asking
	giveClosed       breakage = "give closed"        // give stamps that are closed, if the clock is behind
	forgetSums       breakage = "forget sums"        // after a failover, answer a repeated add without its sum
	dropAnyone       breakage = "drop anyone"        // shrink the in-sync set to one node without a second opinion
	keepNothing      breakage = "keep nothing"       // trim a log although a replica is away

	// TellNobody is a rule of package host, which the simulation here does not know.
	TellNobody breakage = "tell nobody" // wake no waiters when a key changes
)
