package httpapi

import (
	"net/http"
	"time"
)

// These are the limits of the HTTP server itself. Those on requests, memory and keys are in package kv.
//
//	connections    Limits.Connections   one more closes the idlest one
//	time to send   headerTimeout, requestTimeout, quantumTimeout
//	time to read   responseTimeout, quantumTimeout

const (
	maxJoinListBytes = 64 << 10 // a longer one gets 413

	// maxContacts is how many entries a join list may have. The node dials each in turn, at any address.
	maxContacts = 32

	// maxParameters is how many parameters a query may have. More get 400. Like headers, they take far more
	// memory and time than their bytes.
	maxParameters = 100

	// maxEncoding is how many responses about the node are encoded at a time. Memory cannot be reserved for them
	// beforehand, because their length is not known.
	maxEncoding = 8
)

// clearDeadlines removes the timeouts of a request that may take arbitrarily long. Its context is still canceled
// when the client disconnects.
func clearDeadlines(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // fails only for the ResponseWriters of tests
	_ = control.SetWriteDeadline(time.Time{})
}
