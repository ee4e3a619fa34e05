package client

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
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
	// farRoundTrip tells a node in another region from one in this.
	farRoundTrip = 5 * time.Millisecond
)

// verdict says how fit a node is for new requests. Lower is better.
type verdict uint8

const (
	nodeWell    verdict = iota
	nodeSick            // it responds, but within avoidTime it has been silent, bypassed by its cluster, or a failing primary
	nodeSuspect         // a request has ended without a response, and a probe has yet to tell why
	nodeSilent          // it has failed a probe, and has not responded since
)

// node is all that a Client and its copies know of one address.
type node struct {
	pool            *pool
	scheme, address string
	rank            uint64 // random; it orders nodes that are equally near

	// A response includes the work of the node. A dial does not, but a TCP proxy accepts it in the node's place.
	roundTrip, dialTime minimum

	window  window
	hotKeys hotKeys
	link    link
	dials   chan struct{} // see dialPacer
	overdue atomic.Int32  // calls that came straight to it as their primary, and have waited for probeAfter

	mu         sync.Mutex
	liveness   verdict       // never nodeSick, which follows from avoidUntil
	avoidUntil time.Time     // zero if it was never sick or silent
	saysSick   bool          // its last response has had DHT-Sick
	heard      time.Time     // when it last sent something
	answered   time.Time     // the same for a call about keys, which unlike a probe needs the cluster
	probed     time.Time     // when the last probe ended
	probing    chan struct{} // closed when the probe in flight ends; nil if there is none
}

// minimum is the shortest of some durations, or 0 before the first.
type minimum struct{ nanos atomic.Int64 }

func (m *minimum) get() time.Duration { return time.Duration(m.nanos.Load()) }

// observe may lose to a concurrent sample, which the next one mends.
func (m *minimum) observe(d time.Duration) {
	if least := m.get(); least == 0 || d < least {
		m.nanos.Store(max(int64(d), 1))
	}
}

// isNear reports whether a dial or a response has shown that the node is not far.
func (n *node) isNear() bool {
	return min(cmp.Or(n.dialTime.get(), farRoundTrip), cmp.Or(n.roundTrip.get(), farRoundTrip)) < farRoundTrip
}

// url returns the URL of an escaped path.
func (n *node) url(path string) string {
	return n.scheme + "://" + strings.Replace(n.address, "%", urlZone, 1) + path
}

// verdict judges the node at once. If the node does not respond, a probe finds out whether that is still so.
func (n *node) verdict() verdict {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.liveness != nodeWell {
		n.probeIfDueLocked()
		return n.liveness
	}
	isAvoided := !n.avoidUntil.IsZero() && time.Now().Before(n.avoidUntil)
	hangs := n.overdue.Load() > 0 && time.Since(n.answered) >= probeAfter // though it may respond to probes
	if isAvoided || hangs {
		return nodeSick
	}
	return nodeWell
}

// isAlive reports whether the node responds. Unless that is known, it waits for a probe.
func (n *node) isAlive() bool {
	if probing := n.probeIfDue(); probing != nil {
		<-probing
	}
	return n.verdict() != nodeSilent
}

// recordLife records that the node has sent something: a response with this header, or with nil a part of a body.
func (n *node) recordLife(header http.Header, isAnswer bool) {
	now := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.heard = now
	n.liveness = nodeWell
	if isAnswer {
		n.answered = now
	}
	if header == nil {
		return
	}

	n.saysSick = len(header[sickHeader]) > 0
	if n.saysSick {
		n.avoidUntil = now.Add(avoidTime)
	}
}

func (n *node) hasAnsweredWithin(d time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.answered) < d
}

func (n *node) avoid() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.avoidUntil = time.Now().Add(avoidTime)
}

// isBypassed reports whether the node's last response has said that its cluster bypasses it.
func (n *node) isBypassed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.saysSick
}

// suspect keeps new requests away from the node until it responds. For a healthy node, that is one round trip.
func (n *node) suspect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.liveness == nodeWell {
		n.liveness = nodeSuspect
		n.startProbeLocked()
	}
}

// probeIfDue starts a probe, unless there is recent news of the node. It returns n.probing.
func (n *node) probeIfDue() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.probeIfDueLocked()
	return n.probing
}

func (n *node) probeIfDueLocked() {
	if time.Since(n.heard) >= probeAfter && time.Since(n.probed) >= probeInterval {
		n.startProbeLocked()
	}
}

func (n *node) startProbeLocked() {
	if n.probing == nil {
		n.probing = make(chan struct{})
		go n.probe(n.pool.probeContext(), n.heard)
	}
}

// probe makes the node silent if it has sent nothing after lastHeard, neither to the probe nor to any request.
func (n *node) probe(ctx context.Context, lastHeard time.Time) {
	status, _ := n.get(ctx, "/healthz")

	n.mu.Lock()
	defer n.mu.Unlock()
	n.probed = time.Now()
	hasResponded := status != 0 || n.heard.After(lastHeard)
	if !hasResponded && ctx.Err() == nil {
		n.liveness = nodeSilent
		n.avoidUntil = n.probed.Add(avoidTime)
	}
	close(n.probing)
	n.probing = nil
}

// get requests a public path. The status is 0 if there is no response within probeTimeout.
func (n *node) get(ctx context.Context, path string) (status int, header http.Header) {
	ctx, cancel := withRunningTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url(path), nil)
	if err != nil {
		return 0, nil
	}

	start := time.Now()
	resp, err := n.pool.probes().RoundTrip(req)
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()

	n.roundTrip.observe(time.Since(start))
	n.recordLife(resp.Header, false)
	_, _ = io.CopyN(io.Discard, resp.Body, maxIgnoredBody)
	return resp.StatusCode, resp.Header
}
