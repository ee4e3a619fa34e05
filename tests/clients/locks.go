package clients

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// Lock is a key that exists while a client has the lock, and a counter that it guards. The history of the key
// shows whether the lock was given away too early. The counter shows whether its ETag is a token that keeps
// former owners out.
type Lock struct {
	Key string
	// TTL is how long a client has the lock without renewing it. Only Least of it is sure, such as where
	// clocks run fast.
	TTL, MinTTL time.Duration

	mu         sync.Mutex
	maxToken   uint64 // the highest token that the counter has seen
	updates    int    // of the counter
	fenced     int    // changes by owners that had lost the lock
	violations []string
}

// update is what an owner does to the counter. No other client can have got the lock before until.
func (l *Lock) update(token uint64, heldUntil time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case token >= l.maxToken:
		l.maxToken = token
		l.updates++
	case time.Now().Before(heldUntil):
		l.violations = append(l.violations, fmt.Sprintf("%s: its owner has token %d, and one with %d was there before its time was over", l.Key, token, l.maxToken))
	default:
		l.fenced++
	}
}

// Use has a client take the lock again and again until ctx ends.
func (l *Lock) Use(ctx context.Context, c *Client) {
	name := c.Rand.Uint64()
	for n := 0; ctx.Err() == nil; n++ {
		start := time.Now()
		out, outcome := c.do(lincheck.Input{
			Kind: lincheck.Create, Key: l.Key, Value: fmt.Sprintf("%x %d", name, n), TTL: l.TTL, Wait: 5 * time.Second,
		})
		if outcome == harness.Done && !out.Refused {
			l.hold(ctx, c, out.Tag, start.Add(l.MinTTL))
		}
	}
}

// hold is what an owner does. In the end it gives the lock back, or is held up for so long that it loses it.
func (l *Lock) hold(ctx context.Context, c *Client, tag string, heldUntil time.Time) {
	token, _ := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
	for {
		l.update(token, heldUntil)
		switch c.Rand.IntN(4) {
		case 0:
			c.do(lincheck.Input{Kind: lincheck.RemoveMatch, Key: l.Key, Tag: tag})
			return
		case 1:
			sleep(ctx, l.TTL+c.randDuration(l.TTL))
			l.update(token, heldUntil)
			return
		}
		start := time.Now()
		out, outcome := c.do(lincheck.Input{Kind: lincheck.Renew, Key: l.Key, Tag: tag, TTL: l.TTL})
		if outcome == harness.Done && out.Refused {
			return // it was held up
		}
		if outcome == harness.Done {
			heldUntil = start.Add(l.MinTTL)
		}
		sleep(ctx, l.TTL/4)
	}
}

// Check returns what was wrong, and what has happened. Call it when no client uses the lock any more.
func (l *Lock) Check() (violations []string, summary string) {
	return l.violations, fmt.Sprintf("%s: the counter was changed %d times, and %d changes by former owners were refused", l.Key, l.updates, l.fenced)
}
