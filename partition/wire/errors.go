package wire

import "errors"

// Errors of a request to another node.
var (
	// ErrNotSent means that the request was certainly not delivered. It had no effect, and may be retried on any node.
	ErrNotSent = errors.New("not sent")
	// ErrLost means that the connection broke, or the caller's context ended, while the request was in flight or being
	// executed. The request may or may not take effect.
	ErrLost = errors.New("sent, but the response was lost")
	// ErrTooLarge means that a body exceeds Lane.MaxBody; use the Bulk lane. Together with ErrNotSent it refers to the
	// request. Alone it refers to the response, and the request was executed.
	ErrTooLarge = errors.New("the message is too large for this connection between nodes")
)
