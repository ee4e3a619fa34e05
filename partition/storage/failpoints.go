package storage

// Failpoint names a rule of the store that can be broken on purpose, to show that tests notice. That takes the build tag
// failpoints.
type Failpoint string

// The rules.
const (
	SkipIndexOnTransfer Failpoint = "skip index on transfer" // leave a replica out of the key index once it gets a transfer
	TrustPartialIndex   Failpoint = "trust partial index"    // list from the key index before its build has ended
)
