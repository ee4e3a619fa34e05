package client

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"
)

// A machine that is frozen or unplugged closes no connection, so a request cannot tell it from a node that is slow, or
// has nothing to say. A probe on another connection can. It needs no token, disk or quorum, and any response is a sign
// of life. Only requests cause probes, so an idle Client sends none.

const (
	// probeAfter is how long a request may hear nothing from its node before the node is probed.
	probeAfter = time.Second
	// probeTimeout is how long a node has to respond to a probe.
	probeTimeout = 2 * time.Second
	// probeInterval is how long the result of a probe is believed.
	probeInterval = 2 * time.Second
	// avoidTime is how long other nodes are preferred to one that was sick or silent.
	avoidTime = time.Minute
)

// nodeState says how fit a node is for new requests. Lower is better.
type nodeState uint8

const (
	nodeWell    nodeState = iota
	nodeSick              // it responds, but within avoidTime it has been silent, or bypassed by its cluster
	nodeSuspect           // a request has ended without a response, and a probe has yet to tell why
	nodeSilent            // it has failed a probe, and has not responded since
)

// prober has the health of all nodes that a Client and its copies have used.
type prober struct {
	transport func() *http.Transport // made at its first use

	mu     sync.Mutex
	nodes  map[string]*nodeHealth // by address
	ctx    context.Context        // of the probes in flight; nil before the first
	cancel context.CancelFunc
}

// newProber returns a prober that connects as httpClient does, but has connections of its own.
func newProber(httpClient *http.Client) *prober {
	transport := sync.OnceValue(func() *http.Transport {
		t := httpClient.Transport.(*http.Transport).Clone()
		t.TLSHandshakeTimeout = connectTimeout // a handshake outlives its request, so they would pile up at a frozen node
		t.IdleConnTimeout = idleTimeout
		return t
	})
	return &prober{transport: transport, nodes: make(map[string]*nodeHealth)}
}

// healthOf returns the health of a Client's own node.
func (p *prober) healthOf(node *Client) *nodeHealth {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.nodes[node.address]
	if h == nil {
		h = &nodeHealth{prober: p, url: node.url("")}
		p.nodes[node.address] = h
	}
	return h
}

// context returns the context for a probe, which the next stop cancels.
func (p *prober) context() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx == nil {
		p.ctx, p.cancel = context.WithCancel(context.Background())
	}
	return p.ctx
}

// stop ends the probes in flight, without a verdict, and closes their connections.
func (p *prober) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx != nil {
		p.cancel()
		p.ctx = nil
		p.transport().CloseIdleConnections()
	}
}

// nodeHealth is what responses and probes have shown of one node.
type nodeHealth struct {
	prober *prober
	url    string

	mu         sync.Mutex
	liveness   nodeState     // never nodeSick, which follows from avoidUntil
	avoidUntil time.Time     // zero if it was never sick or silent
	saysSick   bool          // its last response has had DHT-Sick
	heard      time.Time     // when it last sent something
	probed     time.Time     // when the last probe ended
	probing    chan struct{} // closed when the probe in flight ends; nil if there is none
}

// state returns the node's state at once. If the node does not respond, a probe finds out whether that is still so.
func (h *nodeHealth) state() nodeState {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.liveness != nodeWell {
		h.probeIfDueLocked()
		return h.liveness
	}
	if !h.avoidUntil.IsZero() && time.Now().Before(h.avoidUntil) {
		return nodeSick
	}
	return nodeWell
}

// isAlive reports whether the node responds. Unless that is known, it waits for a probe.
func (h *nodeHealth) isAlive() bool {
	if probing := h.probeIfDue(); probing != nil {
		<-probing
	}
	return h.state() != nodeSilent
}

// recordLife records that the node has sent something: a response with this header, or with nil a part of a body.
func (h *nodeHealth) recordLife(header http.Header) {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.heard = now
	h.liveness = nodeWell
	if header == nil {
		return
	}

	h.saysSick = len(header[sickHeader]) > 0
	if h.saysSick {
		h.avoidUntil = now.Add(avoidTime)
	}
}

// isBypassed reports whether the node's last response has said that its cluster bypasses it.
func (h *nodeHealth) isBypassed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.saysSick
}

// suspect keeps new requests away from the node until it responds. For a healthy node, that is one round trip.
func (h *nodeHealth) suspect() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.liveness == nodeWell {
		h.liveness = nodeSuspect
		h.startProbeLocked()
	}
}

// probeIfDue starts a probe, unless there is recent news of the node. It returns h.probing.
func (h *nodeHealth) probeIfDue() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.probeIfDueLocked()
	return h.probing
}

func (h *nodeHealth) probeIfDueLocked() {
	if time.Since(h.heard) >= probeAfter && time.Since(h.probed) >= probeInterval {
		h.startProbeLocked()
	}
}

func (h *nodeHealth) startProbeLocked() {
	if h.probing == nil {
		h.probing = make(chan struct{})
		go h.probe(h.prober.context(), h.heard)
	}
}

// probe makes the node silent if it has sent nothing after lastHeard, neither to the probe nor to any request.
func (h *nodeHealth) probe(ctx context.Context, lastHeard time.Time) {
	status, _ := h.get(ctx, "/healthz")

	h.mu.Lock()
	defer h.mu.Unlock()
	h.probed = time.Now()
	hasResponded := status != 0 || h.heard.After(lastHeard)
	if !hasResponded && ctx.Err() == nil {
		h.liveness = nodeSilent
		h.avoidUntil = h.probed.Add(avoidTime)
	}
	close(h.probing)
	h.probing = nil
}

// get requests a public path. The status is 0 if there is no response within probeTimeout.
func (h *nodeHealth) get(ctx context.Context, path string) (status int, header http.Header) {
	ctx, cancel := withRunningTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.url+path, nil)
	if err != nil {
		return 0, nil
	}
	resp, err := h.prober.transport().RoundTrip(req)
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()

	h.recordLife(resp.Header)
	_, _ = io.CopyN(io.Discard, resp.Body, maxIgnoredBody)
	return resp.StatusCode, resp.Header
}
