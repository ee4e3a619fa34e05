// Package syntax defines the URL and header syntax that is needed both by the handlers in package httpapi and by the
// connection layer below them.
package syntax

const (
	// KeyPrefix precedes the key in a request path.
	KeyPrefix = "/db/"

	// AtomicQuery is the query parameter that makes POST /db a transaction.
	AtomicQuery = "atomic"

	// CacheBuster is a query parameter that every route ignores. Some libraries set it to a timestamp to bypass caches.
	CacheBuster = "_"

	// GoClientAgent is the User-Agent of our Go client.
	GoClientAgent = "dht-go"
)
