// Package router sends each request to the primary of its key or partition, on this node or another one. It
// repeats failed attempts until there is an answer or the time is up, and combines the answers of many
// primaries into one.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It knows the map. It has no store, and does not know how a primary answers. That is behind Config.Here.
//
//	router.go    one key is read
//	write.go     one key is written, exactly once
//	calls.go     the map that a request goes by; one attempt at it; when to make the next one
//	await.go, batch.go, list.go, count.go, snapshot.go, feed.go    the other kinds of requests
//	checkpoint.go    up to where the clients of all feeds have all changes
package router

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Net carries requests to other nodes. Outside tests it is a *transport.Transport. The caller must not change
// a body after the call.
type Net interface {
	// Call sends a request and returns the reply, which then belongs to the caller. Errors: wire.ErrNotSent,
	// the other node did not get the request; wire.ErrTooLarge, the reply does not fit the lane; any other
	// error, the request may have been carried out.
	Call(ctx context.Context, to partition.NodeID, lane partition.Lane, body ...[]byte) ([]byte, error)
	// Wait is Call for a request whose answer may take minutes. The other node is told when ctx ends.
	Wait(ctx context.Context, to partition.NodeID, body []byte) ([]byte, error)
}

// Config of a Router. All fields are required.
type Config struct {
	Self        partition.NodeID
	Incarnation partition.Incarnation
	Net         Net
	// Here answers requests for which this node is the primary.
	Here interface {
		Execute(by rpc.Caller, req rpc.Call) error
	}
	// CloseStamp closes the stamps up to s in the map: see partition.Map.Stamp. Before it returns, Adopt was
	// called with that map.
	CloseStamp       func(ctx context.Context, s partition.Stamp) error
	WhyUnserved      func(p partition.ID, tried time.Duration) error // as in host.Config
	Timeout          time.Duration                                   // limits each operation; ctx may end earlier
	TrustedWallClock func() time.Time
	Logger           *slog.Logger
}

// Router sends the requests of one node in one cluster. Its methods may be called from any goroutine.
type Router struct {
	cfg         Config
	ctx         context.Context        // ends with the node's copies
	routes      atomic.Pointer[Routes] // never nil
	inflight    callSet                // requests that take no longer than Config.Timeout
	longPolls   callSet                // requests that may take hours, and end with the primary's term
	lastOpID    atomic.Uint64          // counter of the last OpID given
	awaiters    atomic.Int64           // calls of Await
	closed      closedStamp
	checkpoints checkpoints
}

// New returns a Router. Operations fail once ctx ends.
func New(ctx context.Context, cfg Config) *Router {
	r := &Router{cfg: cfg, ctx: ctx}
	r.routes.Store(&Routes{next: make(chan struct{})})
	return r
}
