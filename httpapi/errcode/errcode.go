// Package errcode defines the machine-readable error codes of the HTTP API. A code appears in the DHT-Error header, and
// in the "code" member of a JSON error, a batch result or the last line of a watch.
//
// Error messages may change in any release, but codes keep their names and meanings. Later releases may add codes, so
// handle an unknown code according to its HTTP status.
package errcode

// The headers of an error.
const (
	Header           = "DHT-Error"            // the code
	SubcodeHeader    = "DHT-Error-Subcode"    // the subcode, if the error has one
	LineHeader       = "DHT-Error-Line"       // the transaction line that failed, starting at 1
	PermissionHeader = "DHT-Error-Permission" // the permission that the client lacks, as in the tokens file
)

// The codes, in the order of their statuses.
const (
	BadRequest           = "bad_request"            // the request is malformed or uses an unsupported format
	NoToken              = "no_token"               // the request needs a token, and has none
	Unauthenticated      = "unauthenticated"        // the token is unknown, or the client's certificate is missing or unknown
	Forbidden            = "forbidden"              // the client lacks a permission, must use TLS, or failed a browser check
	NotFound             = "not_found"              // the key or the peer does not exist
	NoRoute              = "no_route"               // this release has no such path, or no such method for it
	TooSlow              = "too_slow"               // the client has sent or read too slowly
	Conflict             = "conflict"               // the state of the cluster forbids this change of its members or settings
	NotANumber           = "not_a_number"           // an add found a value that is not a number
	Locked               = "locked"                 // another client holds the key's LOCK, or the caller has lost it
	ViewLost             = "view_lost"              // a consistent backup's view no longer exists: restart the backup
	ChangesLost          = "changes_lost"           // a partition's changes since an earlier backup are not known: read its whole view
	ConditionFailed      = "condition_failed"       // a condition does not hold
	OutOfBounds          = "out_of_bounds"          // the result of an add would be outside its min or max
	ValueTooLarge        = "value_too_large"        // the value is larger than the node's --max-value
	TooLarge             = "too_large"              // a key, transaction or other part of the request exceeds its size limit
	WrongCluster         = "wrong_cluster"          // the node is not in the cluster that the request names
	IdempotencyKeyReused = "idempotency_key_reused" // the idempotency key belongs to another request
	Skipped              = "skipped"                // this operation had no effect, because another operation failed
	Internal             = "internal"               // the node has hit an internal error: see its log
	Unsupported          = "unsupported"            // the cluster lacks this feature until all nodes are upgraded
	Unavailable          = "unavailable"            // the node cannot serve the request now: retry
	NoSpace              = "no_space"               // the write fails until space is freed
	NodesMissing         = "nodes_missing"          // the request fails until missing nodes are restarted or forgotten
	LeftCluster          = "left_cluster"           // the node has left its cluster, so it is not ready and may reject key requests
	LeaveStalled         = "leave_stalled"          // the node is not ready, and a down node, low disk space or corruption is blocking its leave
	OutcomeUnknown       = "outcome_unknown"        // the request may have taken effect
)
