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

// A frozen or unplugged machine does not close its connections, so to a request it looks like a node that is slow or
// has nothing to send. A probe on a separate connection tells these cases apart. The probe needs no token, disk or
// quorum, and any response shows that the node is alive. Only requests trigger probes, so an idle Client sends none.

const (
	// probeAfter is how long a request waits for data before its node is probed.
	probeAfter = time.Second
	// probeTimeout is how long a node has to respond to a probe.
	probeTimeout = 2 * time.Second
	// probeInterval is how long the result of a probe is cached.
	probeInterval = 2 * time.Second
	// avoidTime is how long the Client prefers other nodes after a node was slow or unresponsive.
	avoidTime = time.Minute
	// minAvoidTime is how long a node is avoided even if it serves its keys again. That time grows by avoidGrowth whenever
	// the node is reinstated too early.
	minAvoidTime, avoidGrowth = 500 * time.Millisecond, 8
	// farRoundTrip is the latency at which a node counts as distant, that is, in another region.
	farRoundTrip = 5 * time.Millisecond
)

// health ranks a node for new requests. Lower is better.
type health uint8

const (
	nodeHealthy      health = iota
	nodeSlow                // responds, but within avoidTime was unresponsive, was bypassed by its cluster, or failed as a primary
	nodeSuspect             // a request got no response, and the resulting probe is pending
	nodeUnresponsive        // failed a probe, and has not responded since
)

// node holds the state that a Client and its copies keep for one address.
type node struct {
	pool            *pool
	scheme, address string
	rank            uint64 // random; it orders nodes that are equally near

	// roundTrip and dialTime estimate the network latency. Neither suffices alone: a round trip includes the node's
	// processing time, and a dial may only reach a TCP proxy.
	roundTrip, dialTime minimum

	limiter, batchLimiter limiter

	hotKeys hotKeys
	link    muxLink
	overdue atomic.Int32 // calls routed to this primary that have been waiting for probeAfter or longer
	// pacer limits the dials of ordinary calls. Long polls, watches and requests about the cluster use sidePacer, so
	// that they never wait behind those calls.
	pacer, sidePacer dialPacer

	membersGate gate // held by readMembers; guards lastMembers
	lastMembers *layout

	mu            sync.Mutex
	liveness      health        // never nodeSlow; node.health computes that state
	avoidUntil    time.Time     // the node counts as slow until this time
	failedAt      time.Time     // when avoidUntil was last extended
	probation     time.Duration // how long after failedAt the node may be reinstated
	reportsBypass bool          // the last response had the DHT-Sick header
	lastReceived  time.Time     // when the node last sent any data
	lastServed    time.Time     // time of the last response for keys, which unlike a probe needs a working cluster
	lastForwarded time.Time     // when the node last served a call that avoided it
	suspectedAt   time.Time     // when the node last became suspect
	lastProbed    time.Time     // when the last probe ended
	probing       chan struct{} // closed when the probe in flight ends; nil if there is none
}

// minimum tracks the shortest observed duration. It is 0 before the first sample.
type minimum struct{ nanos atomic.Int64 }

func (m *minimum) get() time.Duration { return time.Duration(m.nanos.Load()) }

// observe records a sample. A race may lose the smaller of two samples, which later samples correct.
func (m *minimum) observe(d time.Duration) {
	if least := m.get(); least == 0 || d < least {
		m.nanos.Store(max(int64(d), 1))
	}
}

// isNear reports whether any dial or response took less than farRoundTrip.
func (n *node) isNear() bool {
	return min(cmp.Or(n.dialTime.get(), farRoundTrip), cmp.Or(n.roundTrip.get(), farRoundTrip)) < farRoundTrip
}

// url returns the URL of an escaped path.
func (n *node) url(path string) string {
	return n.scheme + "://" + strings.Replace(n.address, "%", urlZone, 1) + path
}

// health returns the node's health without blocking. For a suspect or unresponsive node, it also starts a probe if one
// is due.
func (n *node) health() health {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.liveness != nodeHealthy {
		n.probeIfDueLocked()
		return n.liveness
	}
	isAvoided := !n.avoidUntil.IsZero() && time.Now().Before(n.avoidUntil)
	hangs := n.overdue.Load() > 0 && time.Since(n.lastServed) >= probeAfter // calls may hang although probes succeed
	if isAvoided || hangs {
		return nodeSlow
	}
	return nodeHealthy
}

// isAlive reports whether the node responds. Without recent information, it waits for a probe.
func (n *node) isAlive() bool {
	if probing := n.probeIfDue(); probing != nil {
		<-probing
	}
	return n.health() != nodeUnresponsive
}

// recordActivity records that the node sent a response header or, if header is nil, part of a body. isKeyResponse is true
// for the response to a call for keys.
func (n *node) recordActivity(header http.Header, isKeyResponse bool) {
	now := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastReceived = now
	n.liveness = nodeHealthy
	if isKeyResponse {
		n.lastServed = now
	}
	if header == nil {
		return
	}

	n.reportsBypass = len(header[slowNodeHeader]) > 0
	if n.reportsBypass {
		n.avoidLocked(now)
	}
}

func (n *node) hasServedWithin(d time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.lastServed) < d
}

// isStalled reports whether the node responds to probes, but has served no keys since it recently became suspect.
func (n *node) isStalled() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.liveness == nodeHealthy && n.suspectedAt.After(n.lastServed) && time.Since(n.suspectedAt) < probeInterval
}

func (n *node) avoid() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.avoidLocked(time.Now())
}

func (n *node) avoidLocked(now time.Time) {
	if now.Sub(n.failedAt) > 2*avoidTime {
		n.probation = minAvoidTime
	}
	n.failedAt = now
	n.avoidUntil = now.Add(avoidTime)
}

// reinstate stops avoiding a primary that has just served a forwarded call. A stall or a failover makes calls time out at
// every primary, and forwarding all calls for avoidTime would reduce the cluster's capacity just when it has a backlog.
func (n *node) reinstate() {
	now := time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastForwarded = now
	if n.liveness == nodeHealthy && !n.reportsBypass && now.Before(n.avoidUntil) && now.Sub(n.failedAt) >= n.probation {
		n.avoidUntil = time.Time{}
		n.probation *= avoidGrowth
	}
}

// isBypassed reports whether the node's last response said that the cluster is bypassing it as a slow node.
func (n *node) isBypassed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.reportsBypass
}

// suspect keeps new requests away from the node until it responds, and starts a probe. A healthy node is avoided for
// only one round trip.
func (n *node) suspect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.liveness == nodeHealthy {
		n.liveness = nodeSuspect
		n.suspectedAt = time.Now()
		n.startProbeLocked()
	}
}

// probeIfDue starts a probe, unless the node has recently sent data or been probed. It returns a channel that is closed
// when the probe in flight ends, or nil if there is no probe.
func (n *node) probeIfDue() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.probeIfDueLocked()
	return n.probing
}

func (n *node) probeIfDueLocked() {
	if time.Since(n.lastReceived) >= probeAfter && time.Since(n.lastProbed) >= probeInterval {
		n.startProbeLocked()
	}
}

func (n *node) startProbeLocked() {
	if n.probing == nil {
		n.probing = make(chan struct{})
		go n.probe(n.pool.probeContext(), n.lastReceived)
	}
}

// probe requests /healthz. It marks the node unresponsive if that fails and the node has sent no other data since
// receivedAt.
func (n *node) probe(ctx context.Context, receivedAt time.Time) {
	start := time.Now()
	status, _ := n.get(ctx, "/healthz")

	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastProbed = time.Now()
	hasResponded := status != 0 || n.lastReceived.After(receivedAt)
	if !hasResponded && ctx.Err() == nil {
		n.liveness = nodeUnresponsive
		n.avoidLocked(n.lastProbed)
		if n.lastForwarded.Sub(start) > probeAfter {
			n.probation = avoidTime // only this Client cannot reach the node, so forwarded calls prove nothing
		}
	}
	close(n.probing)
	n.probing = nil
}

// get requests a path that needs no token. The status is 0 if there is no response within probeTimeout.
func (n *node) get(ctx context.Context, path string) (status int, header http.Header) {
	ctx, cancel := withRunningTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url(path), nil)
	if err != nil {
		return 0, nil
	}

	start := time.Now()
	resp, err := n.pool.transports().probes().RoundTrip(req)
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()

	n.roundTrip.observe(time.Since(start))
	n.recordActivity(resp.Header, false)
	_, _ = io.CopyN(io.Discard, resp.Body, maxIgnoredBody)
	return resp.StatusCode, resp.Header
}
