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
	// maxHeaderBytes includes the request line. More get 431. This is ten times the longest new key, escaped.
	maxHeaderBytes = 128 << 10

	// maxHeaderLines is how many headers a request may have. More get 431. Browsers and proxies send up to 40. A
	// parsed header costs far more than its bytes: 128 KiB of nothing but "a:" take 3 MB and 10 ms.
	maxHeaderLines = 256

	// maxContacts is how many entries a join list may have. The node dials each in turn, at any address.
	maxContacts = 32

	// maxParameters is how many parameters a query may have. More get 400. Like headers, they take far more
	// memory and time than their bytes.
	maxParameters = 100

	// maxEncoding is how many responses about the node are encoded at a time. Memory cannot be reserved for them
	// beforehand, because their length is not known.
	maxEncoding = 8

	headerTimeout = 10 * time.Second // from the first byte of a request to the end of its headers
	idleTimeout   = 3 * time.Minute  // between two requests

	// requestTimeout is the time for a whole request with a small body to arrive. A slower one gets 408. It also
	// cancels the request's context, so it is longer than the Table's timeout (30 s).
	requestTimeout = time.Minute
	// unreadBodyTimeout is the time for the rest of a body that no handler has read.
	unreadBodyTimeout = time.Second
	// responseTimeout is the time from the end of the headers until the client has read a small response, or one
	// listingBuffer of a listing.
	responseTimeout = 2 * time.Minute

	// A large value takes memory until it is completely sent or received. So a client must move quantumBytes
	// within quantumTimeout (210 kbit/s), or it is cut off.
	quantumBytes   = 256 << 10
	quantumTimeout = 10 * time.Second
)

// clearDeadlines removes the timeouts of a request that may take arbitrarily long. Its context is still canceled
// when the client disconnects.
func clearDeadlines(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // fails only for the ResponseWriters of tests
	_ = control.SetWriteDeadline(time.Time{})
}
