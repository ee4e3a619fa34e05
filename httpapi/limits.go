package httpapi

import (
	"net/http"
	"time"
)

// Limits enforced by the handlers. Package httpconn defines the timeouts and header limits, and package kv the limits
// on concurrent requests, memory and keys.

const (
	maxJoinListBytes = 64 << 10 // longer lists get 413

	// maxContacts limits the entries in a join list, because the node dials them in turn and they may name any address.
	maxContacts = 32

	// maxParameters limits the number of query parameters; requests with more get 400. Parsing them costs far more
	// memory and time than their size suggests.
	maxParameters = 100

	// maxEncoding limits how many administrative responses, such as the status, are encoded concurrently. Their length
	// is not known in advance, so memory cannot be reserved for them.
	maxEncoding = 8
)

// clearDeadlines removes the timeouts of a request that may take arbitrarily long. Its context is still canceled
// when the client disconnects.
func clearDeadlines(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // fails only for the ResponseWriters of tests
	_ = control.SetWriteDeadline(time.Time{})
}
