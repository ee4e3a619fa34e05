// Package client talks to a node of the hash table over HTTP.
//
// One address is enough, because any node serves every key. With several, a Client goes on at the next node
// when one fails, and soon asks the primary of each key itself, which saves the nodes work. It repeats a
// write only if the write surely had no effect. Otherwise its caller learns that this is unknown, and decides
// what to do. With one address, a Client repeats a request only in Wait and Lock. Any number of goroutines
// may use a Client.
package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"time"

	"pipelinedht/httpapi/record/lines"
)

// DefaultAddress is where a node listens unless told otherwise.
const DefaultAddress = "localhost:9876"

// Client of one node. Make one with New.
type Client struct {
	// Token identifies the client to nodes that need a token. New takes it from DHT_TOKEN in the environment.
	Token string
	// Waits, if not nil, is called with the reason when Watch, Backup or Restore cannot go on. The reason is
	// the answer of a node, or that no node answers. They try again for a minute.
	Waits func(error)

	scheme  string   // http or https
	address string   // host:port
	named   []string // the addresses that New got
	http    *http.Client
	in      string // the cluster that requests name; "": none, or the one that failover knows
	// failover is nil if all requests go to address.
	*failover
	fault      error // the reason if TLS is not possible
	background bool  // nodes may delay the requests for other clients
}

// New returns a Client of the node at address, which is host:port, or a URL such as https://host:port. The
// Client connects when it is first used. With more addresses of the same cluster, requests for keys go on at
// the next node when one fails.
//
// With several addresses, and in Watch, Backup and Restore, the Client also asks other nodes of the cluster,
// whose addresses it learns. Without TLS, others on the network could read the token. So the Client sends it
// only to addresses that are given here. To use more nodes, give more addresses, or use https://. If one
// address is a URL with https://, the Client uses TLS for all of them.
//
// The environment has the settings for TLS. DHT_CA is a file with the authority that signs the nodes'
// certificates. Without it, the authorities of the system are used. With DHT_CA, host:port stands for
// https://host:port. DHT_CERT and DHT_KEY are files with the client's own certificate and key, if nodes need
// one.
func New(address string, more ...string) *Client {
	const idleConnections = 64 // kept open for the next requests
	scheme, host := SplitAddress(address)
	named := []string{host}
	for _, other := range more {
		its, host := SplitAddress(other)
		named = append(named, host)
		if its == "https" {
			scheme = its // or its node would get the token without TLS
		}
	}
	var several *failover
	if len(named) > 1 {
		several = &failover{addresses: named}
	}
	secured, err := tlsConfig()
	return &Client{
		failover: several,
		Token:    setting("DHT_TOKEN"),
		scheme:   scheme,
		address:  host,
		named:    named,
		fault:    err,
		http: &http.Client{
			Transport: &http.Transport{
				TLSClientConfig:       secured,
				MaxIdleConnsPerHost:   idleConnections,
				DisableCompression:    true,
				ExpectContinueTimeout: time.Second,
			},
			CheckRedirect: func(*http.Request, []*http.Request) error {
				return http.ErrUseLastResponse // a node never redirects
			},
		},
	}
}

// urlZone stands in a URL for the "%" in front of an IPv6 zone, as in http://[fe80::1%25eth0]:9876 (RFC
// 6874).
const urlZone = "%25"

// SplitAddress returns the scheme and the host:port of an address in the form that New takes.
func SplitAddress(address string) (scheme, host string) {
	if scheme, host, found := strings.Cut(address, "://"); found {
		return scheme, strings.Replace(strings.TrimSuffix(host, "/"), urlZone, "%", 1)
	}
	if setting("DHT_CA") != "" {
		return "https", address
	}
	return "http", address
}

// TLS returns the settings with which the Client connects to nodes. It returns nil if the Client does not use
// TLS.
func (c *Client) TLS() *tls.Config {
	if c.scheme != "https" {
		return nil
	}
	return c.http.Transport.(*http.Transport).TLSClientConfig.Clone()
}

// At returns a Client like this one for another node, at an address that a node has reported. It returns nil
// if others could read the token on the way there, unless New got this address from its caller. With DHT_CA,
// the token is sent there by TLS, even if this Client does not use TLS.
func (c *Client) At(address string) *Client {
	other := *c
	other.address, other.in, other.failover = address, "", nil
	switch {
	case c.scheme == "https", c.Token == "", slices.ContainsFunc(c.named, func(a string) bool { return strings.EqualFold(a, address) }):
	case isThisMachine(address) && isThisMachine(c.named[0]):
	case setting("DHT_CA") != "":
		other.scheme = "https"
	default:
		return nil
	}
	return &other
}

// Address returns the host:port of the Client's node.
func (c *Client) Address() string { return c.address }

// isThisMachine reports whether data that is sent to an address stays on this machine.
func isThisMachine(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// Close closes the idle connections. The Client may be used again.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// call is one request.
type call struct {
	method string
	path   string // unescaped
	query  string
	header http.Header
	body   []byte

	wait       time.Duration // how long the node may wait before it answers, in whole seconds
	idempotent bool          // this write has the same effect if it is sent twice

	// For a batch of one line: the key that it deletes, and what finds the outcome in a successful response.
	deletes string
	outcome func(body []byte) error
}

// name returns what errors say about the request.
func (c *call) name() string {
	if c.deletes != "" {
		return c.method + " " + c.target() + " (delete " + KeyPath(c.deletes) + ")"
	}
	return c.method + " " + c.target()
}

// key returns the one key that the call is about; "" if there is none.
func (c *call) key() string {
	if key, ok := strings.CutPrefix(c.path, keyPath); ok {
		return key
	}
	return c.deletes
}

// changes reports whether the call may change something. If it does, its caller needs to know whether it took
// effect.
func (c *call) changes() bool { return c.method != http.MethodGet }

// target returns the path as it is sent.
func (c *call) target() string {
	if key, ok := strings.CutPrefix(c.path, keyPath); ok {
		return KeyPath(key)
	}
	return c.path
}

// isOfNode reports whether a node has sent an answer, and not something in front of it. Each answer about a
// key has at least one of these headers. No other answer of a node to a Client is a page.
func (c *call) isOfNode(h http.Header) bool {
	if strings.HasPrefix(c.path, keyPath) {
		return h.Get("DHT-Served-By") != "" || h.Get("ETag") != "" || h.Get("DHT-Found") != ""
	}
	return !strings.HasPrefix(h.Get("Content-Type"), "text/html")
}

// errNoNode means that something in front of a node has answered with a page of its own.
var errNoNode = errors.New("the response is not from a node, but from a proxy or another server: check the address")

// fail returns the Error for a problem before the whole answer was there.
func (c *call) fail(err error, unknown bool) error {
	return &Error{Request: c.name(), Unknown: unknown && c.changes(), Err: err}
}

// do sends a request, and returns the answer if it is a success. The caller closes its body.
func (c *Client) do(ctx context.Context, call call) (*http.Response, error) {
	if c.fault != nil && c.scheme == "https" {
		return nil, call.fail(c.fault, false)
	}
	target := c.scheme + "://" + strings.Replace(c.address, "%", urlZone, 1) + call.target()
	if call.query != "" {
		target += "?" + call.query
	}
	var sent bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent = true }}
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace), call.method, target, bytes.NewReader(call.body))
	if err != nil {
		return nil, call.fail(err, false)
	}
	if call.header != nil {
		req.Header = call.header.Clone()
	}
	if seconds := call.wait / time.Second; seconds > 0 {
		req.Header.Add("Prefer", fmt.Sprintf("wait=%d", seconds))
	}
	if c.in != "" {
		req.Header.Set("DHT-Cluster", c.in)
	}
	if c.background {
		req.Header.Set("Priority", "u=7") // the lowest urgency of RFC 9218
	}
	if token := trimmed(c.Token); token != "" { // it may come straight from a file
		req.Header.Set("Authorization", "Bearer "+token)
	}
	// A missing key is not an error here, even if --missing makes it one for the cluster.
	req.Header.Add("Prefer", "handling=lenient")
	const largeBody = 1 << 20
	if len(call.body) >= largeBody {
		req.Header.Set("Expect", "100-continue") // the node may refuse the value before it is sent
	}
	resp, err := c.http.Do(req)
	if err != nil {
		// net/http adds the method and the URL to the error. Error has them itself.
		var wrapped *url.Error
		if errors.As(err, &wrapped) {
			err = wrapped.Err
		}
		return nil, call.fail(err, sent)
	}
	if resp.StatusCode/100 == 2 && call.isOfNode(resp.Header) {
		return resp, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil, call.fail(errNoNode, true)
	}
	return nil, call.refused(resp)
}

// fetch returns body and headers of a successful answer.
func (c *Client) fetch(ctx context.Context, call call) (body []byte, header http.Header, err error) {
	call.wait = min(call.wait, time.Hour) // a node does not wait for longer, and does not understand longer times
	err = c.somewhere(ctx, &call, func(node *Client, limit time.Duration) error {
		ctx, silence := untilSilent(ctx, limit)
		defer silence.end()
		resp, err := node.do(ctx, call)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err = lines.ReadAll(audible{resp.Body, silence, limit})
		header = resp.Header
		// After a status of success, a change has taken effect. Most of these answers have no body. Only an
		// Add has one, and a part of a sum is another number.
		if err != nil && (!call.changes() || len(body) > 0 || errors.Is(err, lines.ErrTooLong)) {
			return call.fail(fmt.Errorf("read the response: %w", err), true)
		}
		if call.outcome != nil {
			return call.outcome(body)
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	if c.failover != nil && c.routes.learn(header) {
		go c.readMap()
	}
	return body, header, nil
}

// readJSON returns what a path of the node shows.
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

// Every error of a Client is an *Error. errors.Is tells which of these it is.
var (
	// ErrNotDone means that nothing took effect, and nothing will. It is safe to try again. All reads that
	// fail have this error.
	ErrNotDone = errors.New("nothing took effect")
	// ErrUnknown means that the request may have taken effect, or may still do so. Read before you try again.
	ErrUnknown = errors.New("outcome unknown")
	// ErrCondition means that the condition of a write did not hold. Nothing took effect.
	ErrCondition = errors.New("condition failed")
)

// Error describes a request that failed.
type Error struct {
	Request string  // method and path
	Status  int     // HTTP status; 0 if no answer came
	Detail  string  // the text of the node
	Unknown bool    // the request may have taken effect
	Version Version // with ErrCondition, the present version of the key; 0 if it has no value
	Err     error   // the problem, if no answer came

	ofProxy bool   // something in front of the node has answered
	cluster string // where the node is, if it says so
}

func (e *Error) Error() string {
	request := e.Request
	if limit := 200; len(request) > limit { // a key may be long
		request = request[:limit] + "..."
	}
	if e.Status != 0 {
		return fmt.Sprintf("%s: %s (status %d)", request, e.Detail, e.Status)
	}
	if e.Unknown {
		return fmt.Sprintf("%s: %v, %v", request, ErrUnknown, e.Err)
	}
	return fmt.Sprintf("%s: %v", request, e.Err)
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// Is makes errors.Is work with ErrNotDone, ErrUnknown and ErrCondition.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrUnknown:
		return e.Unknown
	case ErrCondition:
		return e.Status == http.StatusPreconditionFailed && !e.Unknown
	case ErrNotDone:
		return !e.Unknown
	}
	return false
}

// refused returns the Error for an answer without success. After a status of 500 or more, it is unknown whether
// a change took effect, unless a node refuses it for now.
func (c *call) refused(resp *http.Response) error {
	const maxDetail = 4 << 10
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDetail))
	var problem struct {
		Detail string `json:"detail"`
	}
	if json.Unmarshal(text, &problem) != nil { // not one in JSON
		problem.Detail = string(text)
	}
	detail := strings.TrimSpace(problem.Detail)
	if err != nil || detail == "" {
		detail = http.StatusText(resp.StatusCode)
	}
	ofProxy := resp.StatusCode >= 500 && !c.isOfNode(resp.Header)
	if ofProxy && strings.HasPrefix(detail, "<") {
		detail = "a proxy responds: " + http.StatusText(resp.StatusCode)
	}
	unknown := resp.StatusCode >= 500 && !isNotNow(resp)
	return &Error{
		Request: c.name(), Status: resp.StatusCode, Detail: detail, Unknown: unknown && c.changes(),
		Version: versionOf(resp.Header), ofProxy: ofProxy, cluster: resp.Header.Get("DHT-Cluster"),
	}
}

// isNotNow reports whether a node has refused a request for now, so that nothing took effect. Some proxies answer
// 503, too, when a node breaks the connection, which may be after a change. They send a page, or no Retry-After.
func isNotNow(resp *http.Response) bool {
	h := resp.Header
	isOfNode := h.Get("DHT-Served-By") != "" || h.Get("Retry-After") != "" && !strings.HasPrefix(h.Get("Content-Type"), "text/html")
	return resp.StatusCode == http.StatusServiceUnavailable && isOfNode
}
