package client

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	ndjson    = "application/x-ndjson"
	largeBody = 1 << 20
	// maxIgnoredBody is enough to reach the end of a node's response that does not matter, and so to reuse the connection.
	maxIgnoredBody = 4 << 10
)

// The headers of every request for a key, in net/http's canonical spelling. Any other costs an allocation at each use.
const (
	clusterHeader  = "Dht-Cluster"
	etagHeader     = "Etag"
	foundHeader    = "Dht-Found"
	labelHeader    = "Dht-Cluster-Label"
	servedByHeader = "Dht-Served-By"
	sickHeader     = "Dht-Sick"
	ttlHeader      = "Dht-Ttl"
)

// call describes one HTTP request.
type call struct {
	method string
	path   string // unescaped
	query  string
	header http.Header
	body   []byte

	wait       time.Duration // how long the node may hold the response (long poll), in whole seconds
	timeout    time.Duration // how long a node may send nothing; 0 leaves that to the policy
	policy     policy        // 0 leaves it to session.policyFor
	idempotent bool          // this write may be sent again even without an idempotency key
	readOnly   bool          // a POST that changes nothing
	isFewGets  bool          // a short batch that only reads
	isUrgent   bool          // a lock depends on it, so it waits behind no other call

	idempotencyKey string  // see idempotency.go
	hidesKey       bool    // from proxies, which needs partition.RenewalLevel
	layout         *layout // of the cluster that is known to honour the idempotency key; nil if that is only tried
	needsUpgrade   bool    // the cluster's feature level is too low, so a 503 will last

	txnKeys          []string // of a transaction
	routeKey         string   // the one of them whose primary should get it, or ""
	hasShortResponse bool     // it has few lines, and no get

	deleteKey string // of a delete that is sent as a batch
	// parseOutcome, if not nil, gets the outcome from the body of a response that send has accepted. Its error counts
	// as that of the attempt.
	parseOutcome func(body []byte) error

	isStream   bool // the body of a success is read after the attempt
	isWatch    bool // see attempt.shouldMoveWatch
	statusOnly bool // the body of a success does not matter
}

// name identifies the request in errors.
func (c *call) name() string {
	if c.deleteKey != "" {
		return c.method + " " + c.target() + " (delete " + KeyPath(c.deleteKey) + ")"
	}
	if c.isAtomic() {
		return c.method + " " + c.target() + "?" + c.query
	}
	return c.method + " " + c.target()
}

// key returns the single key that the call is about, or by which a transaction is routed, or "".
func (c *call) key() string {
	if key, ok := strings.CutPrefix(c.path, keyPath); ok {
		return key
	}
	return cmp.Or(c.deleteKey, c.routeKey)
}

// isWrite reports whether the call may change something, so that its outcome can be unknown.
func (c *call) isWrite() bool { return c.method != http.MethodGet && !c.readOnly }

// isRetryable reports whether the call may be sent again even if it may have taken effect.
func (c *call) isRetryable() bool { return c.idempotent || c.idempotencyKey != "" || !c.isWrite() }

// proxyMayRepeat reports whether a proxy feels free to send the write again when a connection breaks. It passes on only the
// last response, so not even a node's refusal proves that the write had no effect.
func (c *call) proxyMayRepeat() bool { return c.idempotencyKey != "" && !c.hidesKey }

// isLongPoll reports whether the node may hold the response back.
func (c *call) isLongPoll() bool { return c.wait >= time.Second }

// isForAnyNode reports whether every node would give the same response.
func (c *call) isForAnyNode() bool {
	if c.path == "/db" {
		return c.query != "" || c.method == http.MethodPost
	}
	return strings.HasPrefix(c.path, keyPath)
}

// target returns the escaped path.
func (c *call) target() string {
	if key, ok := strings.CutPrefix(c.path, keyPath); ok {
		return KeyPath(key)
	}
	return c.path
}

// uri returns the escaped path with the query.
func (c *call) uri() string {
	if c.query == "" {
		return c.target()
	}
	return c.target() + "?" + c.query
}

// isFromNode reports whether a response comes from a node and not from a proxy. A node's response about a key has
// at least one of these headers, and its other responses to a Client are never HTML.
func (c *call) isFromNode(h http.Header) bool {
	if strings.HasPrefix(c.path, keyPath) {
		return h.Get(servedByHeader) != "" || h.Get(etagHeader) != "" || h.Get(foundHeader) != ""
	}
	return !strings.HasPrefix(h.Get("Content-Type"), "text/html")
}

// field is one line of a request's header.
type field struct{ name, value string }

// appendFields appends the header of a call to the session's node.
func (s *session) appendFields(fields []field, call *call) []field {
	add := func(name, value string) {
		if value != "" {
			fields = append(fields, field{name, value})
		}
	}
	for name, values := range call.header {
		for _, value := range values {
			fields = append(fields, field{name, value})
		}
	}

	add("User-Agent", "dht-go") // tells a node that this client understands a dismissal
	add(clusterHeader, s.clusterID)
	add(labelHeader, s.cluster.pool.fence.labelFor(s.node.address))
	token := trimSetting(s.token) // it may come straight from a file
	if token != "" {
		add("Authorization", "Bearer "+token)
	}

	if call.isLongPoll() {
		add("Prefer", fmt.Sprintf("wait=%d", call.wait/time.Second))
	}
	add("Prefer", "handling=lenient") // gets 200 for a missing key, even if the cluster's --missing is 404
	if call.proxyMayRepeat() {
		add(idempotencyKeyHeader, call.idempotencyKey)
		add("Dht-Idempotency", "required") // a node that cannot honour the key refuses the request
	} else if call.idempotencyKey != "" {
		add("Dht-Idempotency", "key="+call.idempotencyKey)
	}
	if s.background {
		add("Priority", "u=7") // the lowest urgency of RFC 9218
	}
	if len(call.body) >= largeBody {
		add("Expect", "100-continue") // lets the node reject the value before it is sent
	}
	return fields
}

// headerInt returns the number in a header, or 0.
func headerInt(h http.Header, name string) int {
	n, err := strconv.Atoi(cmp.Or(h.Get(name), "0")) // an error would be allocated
	if err != nil {
		return 0
	}
	return n
}
