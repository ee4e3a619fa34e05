package admission

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// ErrShed is the cause of a wait that was interrupted to free resources. The request may or may not have taken effect.
var ErrShed = errors.New("too many requests are blocked at this node, so this request was interrupted to free resources")

// ConnKey is the context key under which a protocol stores the Conn of a request.
type ConnKey struct{}

// Conn is a client's connection, which carries one request at a time. An implementation embeds Client. Its methods are
// called from any goroutine, and must not block.
type Conn interface {
	// WaitsForClient reports whether the request is blocked in a read or write of the connection.
	WaitsForClient() bool
	// Interrupt makes a blocked read or write time out.
	Interrupt()
	// BytesMoved returns how much the client has sent and received so far.
	BytesMoved() int64

	// Admission is provided by the embedded Client.
	Admission() *Client
}

func connOf(ctx context.Context) Conn {
	conn, _ := ctx.Value(ConnKey{}).(Conn)
	return conn
}

// Client is the admission state of one Conn. The zero value is ready to use.
type Client struct {
	mu      sync.Mutex
	budgets []*Budget // every Budget that the connection has used; append-only
	waits   []*wait   // the current request's active waits; a batch may have many
}

type wait struct{ interrupt func() }

// Admission implements Conn.
func (c *Client) Admission() *Client { return c }

func (c *Client) use(b *Budget) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.budgets, b) {
		c.budgets = append(c.budgets, b)
	}
}

func (c *Client) isWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.waits) > 0
}

func (c *Client) interruptWaits() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.waits {
		w.interrupt()
	}
}

// BeginWait marks the request in ctx as blocked until end is called. If the request is shed, interrupt is called,
// possibly before BeginWait returns and possibly more than once. interrupt must not block.
func BeginWait(ctx context.Context, interrupt func()) (end func()) {
	conn := connOf(ctx)
	if conn == nil {
		return func() {}
	}

	c := conn.Admission()
	w := &wait{interrupt}
	c.mu.Lock()
	c.waits = append(c.waits, w)
	budgets := c.budgets
	c.mu.Unlock()

	// Shed immediately. Otherwise a flood of new waiters could refill the freed capacity between samples.
	for _, b := range budgets {
		b.shed()
	}

	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.waits = slices.DeleteFunc(c.waits, func(other *wait) bool { return other == w })
	}
}

// Waiting is like BeginWait, but returns a context that is cancelled with the cause ErrShed if the request is shed.
func Waiting(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	endWait := BeginWait(ctx, func() { cancel(ErrShed) })
	return ctx, func() {
		endWait()
		cancel(nil)
	}
}
