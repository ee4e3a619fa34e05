package private

import "sync/atomic"

// Handshakes is a listener's limit on TLS handshakes, and its use.
type Handshakes struct {
	Limit   int          // handshakes that may use the CPU at a time; 0 means one. Set it before the first Accept.
	Queued  atomic.Int64 // handshakes that wait for their turn
	Dropped atomic.Int64 // handshakes that timed out or lost their connection while they waited
}

// HandshakesOf returns the Handshakes of a *transport.Listener. Package transport sets it.
var HandshakesOf func(listener any) *Handshakes
