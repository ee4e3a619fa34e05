package client

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"time"

	"pipelinedht/httpapi/frame"
)

const (
	// retryTimeout is how long a Client keeps retrying while no node serves it.
	retryTimeout = time.Minute
	// failoverBackoff is the average wait after a failed attempt, or after a failed round of all nodes.
	failoverBackoff = 200 * time.Millisecond
	// maxWatchBackoff is the longest average wait of a watch after a failed round. Up to this limit, a watch waits for a
	// tenth of the outage so far, so that thousands of watches do not swamp the first node that returns.
	maxWatchBackoff = 5 * time.Second
	// connectTimeout limits a dial. A dial to a powered-off machine hangs instead of being refused.
	connectTimeout = 5 * time.Second
	// lookupTimeout limits a request for the cluster ID or the partition map.
	lookupTimeout = 5 * time.Second
	// noQuorumDelay is long enough for a node to detect that it has no quorum, and to reject a request.
	noQuorumDelay = 5 * time.Second
	// idleTimeout is how long a node may send nothing in the middle of a response. It is needed because a hung
	// node does not close its connections.
	idleTimeout = 15 * time.Second
	// maxWait is the longest long poll that a node allows. The Client caps its requests too, because a node ignores a
	// wait that overflows 32 bits of seconds.
	maxWait = time.Hour
)

// uploadTime returns how much longer than a small request the call may take to reach a healthy node, which responds
// only then. A node enforces a minimum transfer rate on large bodies. The Client cannot measure the upload instead,
// because the kernel or a tunnel accepts megabytes at once.
func (c *call) uploadTime() time.Duration {
	const timePerByte = 10 * time.Second / (256 << 10)
	return time.Duration(max(len(c.body)-frame.MaxBody, 0)) * timePerByte
}

// jittered returns a random duration from half of d to one and a half times d, so that calls that have failed together do
// not retry together.
func jittered(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// newDialer returns a dialer whose connections fail 15 seconds after the other machine stops responding. Without TCP
// keepalive, a request that waits for a lock could not tell a dead machine from a lock that is still held.
func newDialer() *net.Dialer {
	keepAlive := net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 5}
	return &net.Dialer{Timeout: connectTimeout, KeepAliveConfig: keepAlive}
}

// retryInterval is the wait after a long poll that has failed or returned at once. It prevents a busy loop.
const retryInterval = time.Second

// afterRunning calls f when this process has run for d. It waits in several steps, so that a pause of the process,
// however long, uses up only one step. Each step also yields, because in a busy process timers overtake the goroutines
// whose data has arrived.
func afterRunning(d time.Duration, f func()) {
	const steps = 8
	var wait func(left int)
	wait = func(left int) {
		if left == 0 {
			f()
			return
		}
		time.AfterFunc(d/steps, func() {
			runtime.Gosched()
			wait(left - 1)
		})
	}
	wait(steps)
}

// withRunningTimeout returns a context that is cancelled when this process has run for d.
func withRunningTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	afterRunning(d, cancel)
	return ctx, cancel
}

// idleTimer cancels a request when the node sends nothing.
type idleTimer struct {
	*time.Timer
	cancel context.CancelCauseFunc
}

var errIdle = errors.New("the node does not respond")

// withIdleTimeout returns a context that is cancelled after d, unless the timer is reset first.
func withIdleTimeout(ctx context.Context, d time.Duration) (context.Context, idleTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, idleTimer{time.AfterFunc(d, func() { cancel(errIdle) }), cancel}
}

func (t idleTimer) stop() {
	t.Stop()
	t.cancel(nil)
}

// idleReader wraps a response body, and resets the idle timer on every read.
type idleReader struct {
	io.Reader
	timer   idleTimer
	timeout time.Duration
}

func (r idleReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.timer.Reset(r.timeout)
	return n, err
}
