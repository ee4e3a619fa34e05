package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record/lines"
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
	idempotent bool          // sending this write twice has the same effect as once
	readOnly   bool          // a POST that changes nothing

	idempotencyKey string  // see idempotency.go
	layout         *layout // of the cluster that the idempotency key is for
	needsUpgrade   bool    // the cluster's feature level is too low, so a 503 will last

	deleteKey string // of a delete that is sent as a batch
	// parseOutcome, if not nil, gets the outcome from the body of a response that do has accepted. Its error counts
	// as that of the attempt.
	parseOutcome func(body []byte) error

	isWatch    bool // see exchange.shouldMoveWatch
	statusOnly bool // the body of a success does not matter
	dismissals int  // see resendDismissed

	// abort cancels the context of the current attempt. A request that can fail over must have it.
	abort context.CancelCauseFunc
	// patience is how long the current attempt may take. A short call must have it.
	patience time.Duration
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

// key returns the single key that the call is about, or "".
func (c *call) key() string {
	if key, ok := strings.CutPrefix(c.path, keyPath); ok {
		return key
	}
	return c.deleteKey
}

// isWrite reports whether the call may change something, so that its outcome can be unknown.
func (c *call) isWrite() bool { return c.method != http.MethodGet && !c.readOnly }

// isRetryable reports whether the call may be sent again even if it may have taken effect.
func (c *call) isRetryable() bool { return c.idempotent || c.idempotencyKey != "" || !c.isWrite() }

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

// appendFields appends the header of a call to c's own node.
func (c *Client) appendFields(fields []field, call *call) []field {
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

	add("User-Agent", userAgent)
	add(clusterHeader, c.clusterID)
	add(labelHeader, c.fence.labelFor(c.address))
	token := trimSetting(c.Token) // it may come straight from a file
	if token != "" {
		add("Authorization", "Bearer "+token)
	}

	if call.isLongPoll() {
		add("Prefer", fmt.Sprintf("wait=%d", call.wait/time.Second))
	}
	add("Prefer", "handling=lenient") // gets 200 for a missing key, even if the cluster's --missing is 404
	if call.idempotencyKey != "" {
		add(idempotencyKeyHeader, call.idempotencyKey)
		add("Dht-Idempotency", "required") // a node that cannot honour the key refuses the request
	}
	if c.background {
		add("Priority", "u=7") // the lowest urgency of RFC 9218
	}
	if len(call.body) >= largeBody {
		add("Expect", "100-continue") // lets the node reject the value before it is sent
	}
	return fields
}

// do sends a request once, to c's own node, and returns the response if it is a 2xx, or has the results of an
// aborted transaction. The caller closes its body.
func (c *Client) do(ctx context.Context, call call) (*http.Response, error) {
	if c.tlsErr != nil && c.scheme == "https" {
		return nil, call.fail(invalidRequest{c.tlsErr}, false)
	}

	const usualFields = 8
	fields := c.appendFields(make([]field, 0, usualFields), &call)
	for _, f := range fields {
		if !frame.IsValidValue(f.value) {
			return nil, call.fail(invalidRequest{fmt.Errorf("the header %s has a line break or another control character", f.name)}, false)
		}
	}

	var flight exchange
	resp, err := flight.send(ctx, c, &call, fields)
	if err != nil {
		// net/http adds the method and the URL, which Error already has.
		var wrapped *url.Error
		if errors.As(err, &wrapped) {
			err = wrapped.Err
		}
		return nil, &Error{Request: call.name(), Unknown: flight.sent.Load() && call.isWrite(), Err: err, overtaken: flight.overtaken}
	}

	if isDismissal(resp) {
		resp.Body.Close()
		return c.resendDismissed(ctx, call)
	}
	if (resp.StatusCode/100 == 2 || call.isAborted(resp)) && call.isFromNode(resp.Header) {
		c.fence.learn(call.path, resp.Header)
		return resp, nil
	}

	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil, call.fail(errNoNode, true)
	}
	return nil, call.responseError(resp)
}

// fetch sends a request, with retries, and returns the body and header of a successful response.
func (c *Client) fetch(ctx context.Context, call call) (body []byte, header http.Header, err error) {
	call.wait = min(call.wait, maxWait)
	age := c.startStopwatch()
	r := c.newRetrier(&call, c.policyFor(&call))
	err = r.run(ctx, func(node *Client) error {
		if call.idempotencyKey != "" && age.elapsed() > maxIdempotentAge {
			return call.fail(invalidRequest{errors.New("it is too late to retry")}, false)
		}

		timeout := r.attemptTimeout(ctx)
		ctx, idle := withIdleTimeout(ctx, timeout)
		defer idle.stop()
		call.abort = idle.cancel
		call.patience = patienceOf(ctx, timeout)

		send := node.do
		if call.idempotencyKey != "" && !r.uncertain {
			send = node.doConfirmed
		}
		resp, err := send(ctx, call)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		body, err = call.readResponse(resp, idle, timeout)
		header = resp.Header
		// A 2xx proves that a write took effect, so failing to read its body, which is usually empty, is no error.
		// A partial body is one, though: the truncated sum of an Add would be a wrong number.
		if err != nil && (!call.isWrite() || len(body) > 0 || errors.Is(err, lines.ErrTooLong)) {
			return call.fail(fmt.Errorf("read the response: %w", err), true)
		}

		if call.parseOutcome != nil {
			return call.parseOutcome(body)
		}
		return nil
	})

	if err != nil {
		return nil, nil, err
	}
	if c.failsOver() {
		c.learnRoute(header)
	}
	return body, header, nil
}

// readResponse reads the body of a success. The node may fall silent for timeout at most.
func (c *call) readResponse(resp *http.Response, idle idleTimer, timeout time.Duration) ([]byte, error) {
	merged, ok := resp.Body.(*mergedResponse)
	if ok {
		return merged.Bytes(), nil
	}

	in := idleReader{resp.Body, idle, timeout}
	if c.statusOnly {
		return readBody(io.LimitReader(in, maxIgnoredBody), -1)
	}
	return readBody(in, resp.ContentLength)
}

// readBody reads a body whose length is -1 if it is unknown. It allocates a large one only as the bytes arrive.
func readBody(in io.Reader, length int64) ([]byte, error) {
	if length < 0 || length > largeBody {
		return lines.ReadAll(in)
	}
	body := make([]byte, length)
	n, err := io.ReadFull(in, body)
	return body[:n], err
}

// readJSON gets a path and decodes the JSON response.
func readJSON[T any](ctx context.Context, c *Client, path, query string) (v T, err error) {
	get := call{method: http.MethodGet, path: path, query: query, header: http.Header{"Accept": {"application/json"}}}
	body, _, err := c.fetch(ctx, get)
	if err != nil {
		return v, err
	}

	err = json.Unmarshal(body, &v)
	if err == nil && string(bytes.TrimSpace(body)) == "null" {
		err = errNoNode
	}
	if err != nil {
		return *new(T), get.fail(fmt.Errorf("read the response: %w", err), false)
	}
	return v, nil
}

// headerInt returns the number in a header, or 0.
func headerInt(h http.Header, name string) int {
	n, err := strconv.Atoi(cmp.Or(h.Get(name), "0")) // an error would be allocated
	if err != nil {
		return 0
	}
	return n
}
