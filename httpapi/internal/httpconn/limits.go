package httpconn

import "time"

const (
	// maxHeaderBytes includes the request line. More get 431. This is ten times the longest new key, escaped.
	maxHeaderBytes = 128 << 10

	// maxHeaderLines is how many headers a request may have. More get 431. Browsers and proxies send up to 40. A
	// parsed header costs far more than its bytes: 128 KiB of nothing but "a:" take 3 MB and 10 ms.
	maxHeaderLines = 256

	headerTimeout = 10 * time.Second // from the first byte of a request to the end of its headers
	idleTimeout   = 3 * time.Minute  // between two requests

	// requestTimeout is the time for a whole request with a small body to arrive. A slower one gets 408. It also
	// cancels the request's context, so it is longer than the Table's timeout (30 s).
	RequestTimeout = time.Minute
	// unreadBodyTimeout is the time for the rest of a body that no handler has read.
	unreadBodyTimeout = time.Second
	// responseTimeout is the time from the end of the headers until the client has read a small response, or one
	// listingBuffer of a listing.
	ResponseTimeout = 2 * time.Minute

	// A large value takes memory until it is completely sent or received. So a client must move quantumBytes
	// within quantumTimeout (210 kbit/s), or it is cut off.
	QuantumBytes   = 256 << 10
	QuantumTimeout = 10 * time.Second
)
