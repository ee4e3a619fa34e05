package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"
)

// session holds the settings and the destination for one operation's calls. It is passed by value, so an operation can
// restrict its copy to one cluster or node.
type session struct {
	// These are copies of the Client's fields, taken when the operation began.
	token          string
	tokenFile      *tokenFile // if not nil, each attempt takes its token from here
	waits          func(error)
	retryAllWrites bool
	disableMux     bool
	hook           func(context.Context, *Call) func()

	hookFields []field // the hook's headers for the current call

	cluster     *cluster
	clusterID   string // if not empty, calls are for this cluster, even if the nodes move to another one
	node        *node  // if not nil, calls go only to this node
	mayFailOver bool   // a retry loop picked the node, and will try another if a call is aborted

	background       bool          // calls have low priority
	extraRetry       time.Duration // how much longer than retryTimeout a long-running operation retries
	batchQuery       string        // the query of the operation's batches, which carries a restore's deadline
	toleratesUnknown bool          // the operation handles unknown outcomes, so any write to an unresponsive node may be aborted

	untrusted *certificateFailure // shared by a call and its lookups; nil outside a retry loop
	idle      *time.Timer         // the operation's idle timer, which each request and each read restarts; may be nil
}

func (c *Client) session() session {
	s := session{
		token: c.Token, waits: c.Waits, retryAllWrites: c.RetryAllWrites, disableMux: c.DisableMerging, hook: c.Hook, cluster: c.cluster,
	}
	if c.tokenFile != nil && c.Token == c.tokenFile.first {
		s.tokenFile = c.tokenFile
	}
	return s
}

// pinnedTo returns a session whose calls carry the given cluster ID. An empty ID removes the pin.
func (s session) pinnedTo(clusterID string) session {
	s.clusterID = clusterID
	return s
}

// at returns a session that sends its calls to n, pinned to the target cluster.
func (s session) at(n *node) session {
	s.clusterID = s.targetCluster()
	s.node = n
	s.mayFailOver = true
	return s
}

func (s session) currentNode() session { return s.at(s.cluster.current()) }

func (s session) failsOver() bool { return s.node == nil && len(s.cluster.nodes()) > 1 }

// nodeAt returns the node for an address that the cluster has reported, or nil if sending the token there would be
// insecure (see Client.At).
func (s session) nodeAt(address string) *node {
	p := s.cluster.pool
	scheme := s.cluster.home.scheme
	hasToken := s.token != "" || s.tokenFile != nil
	if scheme == "https" || !hasToken || hasAddress(p.seeds, address) || (isLoopback(address) && isLoopback(p.seeds[0])) {
		return p.node(scheme, address)
	}
	if getenv("DHT_CA") != "" {
		return p.node("https", address)
	}
	return nil
}

// open makes a call whose response is a stream. The caller closes the body, and then cancels ctx.
func (s session) open(ctx context.Context, call call) (resp *http.Response, err error) {
	call.isStream = true
	err = s.newRetrier(&call).run(ctx, func(_ context.Context, a *attempt) (err error) {
		resp, err = a.send()
		return err
	})
	return resp, err
}

// fetch makes a call, and returns the body and header of a successful response.
func (s session) fetch(ctx context.Context, call call) ([]byte, http.Header, error) {
	if ctx.Err() != nil { // in a process that is short of CPU, most calls start after their deadline
		return nil, nil, call.fail(context.Cause(ctx), false)
	}

	call.wait = min(call.wait, maxWait)
	r := s.newRetrier(&call)
	r.hedges = r.mayHedge()

	var first firstResult
	if err := r.run(ctx, first.fetch); err != nil {
		return nil, nil, err
	}

	if s.failsOver() {
		s.learnRoute(first.header)
	}
	return first.body, first.header, nil
}

// firstResult keeps the first final response to a call. With hedging, several attempts may get a response.
type firstResult struct {
	mu      sync.Mutex
	isFinal bool
	body    []byte
	header  http.Header
	err     error
}

// fetch runs one attempt, and stores its response unless another attempt already has a final result.
func (f *firstResult) fetch(_ context.Context, a *attempt) error {
	body, header, err := a.sendAndRead()
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isFinal {
		f.body, f.header = body, header
		if a.call.parseOutcome != nil {
			f.err = a.call.parseOutcome(body)
		}
		f.isFinal = !isTransient(f.err)
	}
	return f.err
}

// readJSON makes a GET, and decodes the JSON response.
func readJSON[T any](ctx context.Context, s session, get call) (v T, err error) {
	get.method = http.MethodGet
	get.header = http.Header{"Accept": {"application/json"}}
	body, _, err := s.fetch(ctx, get)
	if err != nil {
		return v, err
	}

	err = json.Unmarshal(body, &v)
	if err == nil && string(bytes.TrimSpace(body)) == "null" {
		err = errNoNode
	}
	if err != nil {
		return *new(T), get.fail(fmt.Errorf("cannot read the response: %w", err), false)
	}
	return v, nil
}
