// Package txn is the transaction protocol: two-phase commit with strict two-phase locking, in which the last
// participant decides. It has the messages, the stored records and the coordinator. The participants' side is in
// package replica (txn_intents.go, txn_commit.go, txn_look.go).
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
// # Reads without locks
//
// A request that only reads, and has no idempotency key, first tries optimistic concurrency control, which writes nothing.
// A key is at rest if it has neither an uncommitted entry nor an intent that may write it.
//
//	First look    Each key's primary finds it at rest, notes its term and the end of its log, and then reads the store.
//	Second look   When all have responded, each primary confirms that it still serves that term with leases, that the key
//	              is at rest and has had no entry since, and that its value has not expired.
//
// If any primary says no, the attempt goes on to lock the keys, so a reader of busy keys does not starve.
//
// Otherwise the request takes effect at an instant t between the two rounds. That is within the call, so it is strictly
// serializable if each key had at t what was read of it:
//
//   - What was read had taken effect before t. All entries of the key were committed at the first look, and no other
//     reached the store before the read.
//   - No later write had. The leases show that no other primary has served before t, so such a write would be in this
//     log at the second look. A single write, or an anchor's, would be an entry of the key. Any other write of a
//     transaction is an intent from before its commit point until it becomes such an entry.
//
// Comparing versions would not do. A missing key has none, and can come and go between the looks. A renewal keeps the
// version, and a join or a restore can bring an old one back. But each of these is an entry, and so is an expiry, which
// keeps the TTL clock out of the argument.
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
//	T13 A read without locks responds only if each key was at rest at both looks, and has had no entry between them.
//
// # Files
//
//	request.go        what a client asks for, and gets
//	coordinator.go    executes a request; finish.go finishes one whose coordinator is gone
//	prepare.go        its first phase, which locks the keys
//	commit.go         its second phase, which decides and resolves; response.go: the results for the client
//	refusal.go        what takes its place if a line has failed
//	readonly.go       what takes the place of both if the request only reads keys at rest
//	identity.go       the name and the fingerprint of a request's receipt, also while the feature level rises
//	arrival.go        refuses a request that has waited through a long pause of its node
//	rescue.go         stores a receipt again that a disk rollback has lost
//	step.go           the messages to primaries
//	keys.go           the hidden keys of intents and receipts; records.go: their values
//	cut.go            views of all partitions without half a transaction, for backups
package txn
