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
	maxJoinListBytes = 64 << 10 // bytes of a join list; a longer one gets 413
	// Bytes of request line and headers; more get 431. This is ten times the longest new key, escaped.
	maxHeaderBytes = 128 << 10

	// maxHeaderLines is how many headers a request may have. More get 431. Browsers and proxies send 40. A
	// header takes far more memory and time than its bytes in the request. 128 KiB of nothing but "a:" took 3
	// MB and 10 ms.
	maxHeaderLines = 256

	// maxContacts is how many entries a join list may have. The node asks one after the other, at any
	// address.
	maxContacts = 32

	// maxParameters is how many parameters a query may have. More get 400. Like headers, they take far more
	// memory and time than their bytes.
	maxParameters = 100

	// maxEncoding is how many answers about the node are made at a time. This has a limit, because their
	// length is known only when they are made.
	maxEncoding = 8

	headerTimeout = 10 * time.Second // from the first byte of a request to the end of its headers
	idleTimeout   = 3 * time.Minute  // between two requests

	// requestTimeout is the time for a whole request with a small body to arrive. A slower one gets 408. The
	// context of a request ends with it, too, so it is longer than the time limit of the Table (30 s).
	requestTimeout = time.Minute
	// unreadBodyTimeout is the time for the rest of a body that no handler has read.
	unreadBodyTimeout = time.Second
	// responseTimeout is the time from the end of the headers until the client has read a small answer, or one
	// piece of a listing.
	responseTimeout = 2 * time.Minute

	// A large value takes memory until it is completely sent or received. So a client must move quantumBytes
	// within quantumTimeout (210 kbit/s), or it is cut off.
	quantumBytes   = 256 << 10
	quantumTimeout = 10 * time.Second
)

// clearDeadlines removes the time-outs of one request, because its duration depends on the size of the data.
// The context of the request still ends when its client hangs up.
func clearDeadlines(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // fails only for the ResponseWriters of tests
	_ = control.SetWriteDeadline(time.Time{})
}
