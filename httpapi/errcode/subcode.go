package errcode

// A subcode marks a special case of a code. It appears in the DHT-Error-Subcode header, and in the "subcode" member of
// a JSON error or a batch result. Most errors have none, and nodes before release 0.31.0 send none.
const (
	Paused         = "paused"          // Unavailable: the node was paused, so resend the request with the same idempotency key
	ReplicaCorrupt = "replica_corrupt" // Unavailable: the only in-sync replica is corrupt, so a retry does not help
	Retired        = "retired"         // LeftCluster: the node rejects all key requests
)
