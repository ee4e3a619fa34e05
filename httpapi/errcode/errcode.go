// Package errcode has the codes by which programs tell the errors of the HTTP API apart. A code is in the header
// DHT-Error, and in the member "code" of an error in JSON, of a batch's result and of a watch's last line.
//
// The text of an error may change with any release, but a code keeps its name and its meaning. A later release may add
// codes, so treat an unknown one by its HTTP status.
package errcode

// The headers of an error.
const (
	Header           = "DHT-Error"            // the code
	LineHeader       = "DHT-Error-Line"       // the line of a transaction that the error is about, from 1
	PermissionHeader = "DHT-Error-Permission" // the permission that the client lacks, as in the tokens file
)

// The codes, in the order of their statuses.
const (
	BadRequest           = "bad_request"            // the request is malformed, or has a format that the node does not take
	NoToken              = "no_token"               // the request needs a token, and has none
	Unauthenticated      = "unauthenticated"        // the token is unknown, or the client's certificate is missing or unknown
	Forbidden            = "forbidden"              // the client lacks a permission or TLS, or is a browser that was refused
	NotFound             = "not_found"              // the key or the peer does not exist
	NoRoute              = "no_route"               // this release has no such path, or no such method for it
	TooSlow              = "too_slow"               // the client has sent or read too slowly
	Conflict             = "conflict"               // the state of the cluster forbids this change of its members or settings
	NotANumber           = "not_a_number"           // the value that an add has found is not a number
	Locked               = "locked"                 // another client holds the key's LOCK
	ViewLost             = "view_lost"              // the view of a consistent backup is gone: begin the backup anew
	ChangesLost          = "changes_lost"           // a partition's changes since an earlier backup are not known: read its whole view
	ConditionFailed      = "condition_failed"       // a condition does not hold
	OutOfBounds          = "out_of_bounds"          // the sum of an add would pass its bounds
	ValueTooLarge        = "value_too_large"        // the value is larger than the node's --max-value
	TooLarge             = "too_large"              // something else is beyond its limit, such as a key or a transaction
	WrongCluster         = "wrong_cluster"          // the node is not in the cluster that the request names
	IdempotencyKeyReused = "idempotency_key_reused" // the idempotency key belongs to another request
	Skipped              = "skipped"                // this line had no effect, because another has failed
	Internal             = "internal"               // the node has hit an internal error: see its log
	Unsupported          = "unsupported"            // the server cannot do this, or not until all nodes are upgraded
	Unavailable          = "unavailable"            // the node cannot serve the request now: retry
	NoSpace              = "no_space"               // the write fails until space is freed
	NodesMissing         = "nodes_missing"          // the request fails until nodes are started or given up
	LeftCluster          = "left_cluster"           // the node has left its cluster, so it is not ready, and may refuse keys
	LeaveStalled         = "leave_stalled"          // the node is not ready, and its leave is held up by a lack of space, or by damage
	OutcomeUnknown       = "outcome_unknown"        // the request may have taken effect
)
