package txn

// Failpoint names a rule of the coordinator that can be broken on purpose, to show that tests notice. That takes the
// build tag failpoints. Package replica enables them together with its own.
type Failpoint string

// The rules, with their invariants.
const (
	HoldAndWait  Failpoint = "hold and wait" // T7: wait for a key without releasing the lower ones
	RespondEarly Failpoint = "respond early" // T10: respond although a Resolve has failed
)
