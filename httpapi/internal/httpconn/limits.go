package httpconn

import "time"

const (
	// maxHeaderBytes limits the request line and headers together; larger requests get 431. It is ten times the size of
	// a fully escaped key of kv.MaxKey bytes.
	maxHeaderBytes = 128 << 10

	// maxHeaderLines limits the number of headers; requests with more get 431. Browsers and proxies send up to 40. The
	// byte limit alone is not enough, because parsing 128 KiB of "a:" lines takes 3 MB and 10 ms.
	maxHeaderLines = 256

	headerTimeout = 10 * time.Second // from the first byte of a request to the end of its headers
	idleTimeout   = 3 * time.Minute  // before the first request, and between requests

	// RequestTimeout is the time allowed for receiving a request with a small body; slower requests get 408. The
	// timeout also cancels the request's context, so it must exceed the 30 s timeout of kv.Table calls.
	RequestTimeout = time.Minute
	// unreadBodyTimeout is the time allowed for receiving the rest of a body after the handler has returned.
	unreadBodyTimeout = time.Second
	// ResponseTimeout is the time allowed from the end of the request headers until the client has read a small
	// response. In a streamed response, it applies to each buffer.
	ResponseTimeout = 2 * time.Minute

	// QuantumBytes per QuantumTimeout (210 kbit/s) is the minimum transfer rate for large values, which occupy memory
	// until they are completely sent or received. Slower clients are disconnected.
	QuantumBytes   = 256 << 10
	QuantumTimeout = 10 * time.Second
)
