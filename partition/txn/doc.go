// Package txn is the transaction protocol: two-phase commit with strict two-phase locking, in which the last
// participant decides. It has the messages, the stored records and the coordinator. The participants' side is in
// package replica (txn_intents.go, txn_commit.go).
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It has no clock, network or goroutine. The coordinator reaches the cluster through the interface Cluster, so the
// simulation in package replica runs the same code as a node.
//
// # Protocol
//
// The node that takes a request coordinates it, and keeps nothing durable. The request's lowest key is its anchor.
//
//	Prepare    Each other key's primary evaluates its line, and stores the result as an intent, which locks the key.
//	Decide     The anchor's primary evaluates the last line. It appends that write and the receipt, which records the
//	           decision, as an atomic pair of entries. This is the commit point.
//	Resolve    Each intent is replaced by its write, or released. Then the client gets its response.
//
// So a transfer between two accounts takes three rounds and five entries. A single write with an idempotency key is
// a transaction without intents: one round, two entries. The receipt is named after the idempotency key, so a
// retry finds it at the Decide step, releases its own intents, and returns the first response. A request that only
// reads, and has no idempotency key, leaves no receipt: if the reply to its Decide is lost, it reads again. One
// that also writes leaves a receipt without large values, and reads only those again.
//
// # Failures
//
// After any failed step the coordinator releases its intents and starts a new attempt. If it does not know whether a
// Decide took effect, it sends Abort, which returns the receipt or else makes sure that there will be none. A primary
// with an old intent whose coordinator is gone does the same, and then resolves the intent itself (Finish).
//
// An abort writes nothing. An attempt is bound to the term in which the anchor's primary was when the attempt began.
// That primary remembers the abort in memory, and every later primary refuses the attempt anyway.
//
// # Invariants
//
//	T1  A key has at most one intent. Meanwhile all other writes of the key wait in a FIFO queue. Its expiry is
//	    refused, and retried. So is all that would wait for a stuck lock: an intent that is older than a second.
//	T2  A primary knows all intents of its log. It loads them before it serves.
//	T3  A read waits for the writing intents that exist when it starts, and does so before it reads the store.
//	    It passes those that their attempts have released.
//	T4  A write is committed if and only if the receipt names its attempt. An aborted attempt is never decided.
//	T5  No attempt is decided after its deadline, and receipts and aborts are remembered beyond that.
//	T6  A receipt is deleted only after all its intents have been resolved.
//	T7  An attempt waits for a key only while it holds no lower one. With T1: no deadlock, and no starvation.
//	    Behind a stuck lock it releases its own, and retries.
//	T8  No replica's log ends inside a pair.
//	T9  A value's version is the timestamp of its intent. Its entry is an import, so closed timestamps stay true.
//	T10 When a client gets a success, all its writes are ordinary committed records.
//	T11 Clients can neither name nor see intents and receipts.
//	T12 All TTLs that a transaction sets run from its Decide, whose time the receipt has (from partition.ReceiptLevel on).
//
// # Files
//
//	request.go        what a client asks for, and gets
//	coordinator.go    executes a request; finish.go finishes one whose coordinator is gone
//	prepare.go        its first phase, which locks the keys
//	commit.go         its second phase, which decides and resolves; response.go: the results for the client
//	refusal.go        what takes its place if a line has failed
//	identity.go       the name and the fingerprint of a request's receipt, also while the feature level rises
//	arrival.go        refuses a request that has waited through a long pause of its node
//	rescue.go         stores a receipt again that a disk rollback has lost
//	step.go           the messages to primaries
//	keys.go           the hidden keys of intents and receipts; records.go: their values
//	cut.go            views of all partitions without half a transaction, for backups
package txn
