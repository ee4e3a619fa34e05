package clients

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

// Lock is the lock workload: a key that exists while a client holds the lock, and a counter that the lock guards.
// The key's history shows whether the lock expired early. The counter shows whether the ETag works as a fencing token.
type Lock struct {
	Key string
	// TTL is how long the lock lasts without renewal. A holder relies only on MinTTL, which is shorter if the
	// nodes' clocks may run fast.
	TTL, MinTTL time.Duration

	mu         sync.Mutex
	maxToken   uint64 // the highest fencing token that the counter has seen
	updates    int    // accepted by the counter
	fenced     int    // updates rejected because the holder had lost the lock
	violations []string
}

// update writes to the guarded counter with a fencing token. It records a violation if the token is rejected before
// heldUntil.
func (l *Lock) update(token uint64, heldUntil time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case token >= l.maxToken:
		l.maxToken = token
		l.updates++
	case time.Now().Before(heldUntil):
		l.violations = append(l.violations, fmt.Sprintf("%s: the holder of token %d was fenced by token %d before its TTL was over", l.Key, token, l.maxToken))
	default:
		l.fenced++
	}
}

// Run makes a client acquire the lock repeatedly until ctx is done.
func (l *Lock) Run(ctx context.Context, c *Client) {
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

// hold updates the counter and renews the lock, until it either releases the lock or stalls past its TTL.
func (l *Lock) hold(ctx context.Context, c *Client, tag string, heldUntil time.Time) {
	token, _ := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
	for {
		l.update(token, heldUntil)
		switch c.Rand.IntN(4) {
		case 0:
			c.do(lincheck.Input{Kind: lincheck.RemoveMatch, Key: l.Key, Tag: tag})
			return
		case 1:
			notify.Sleep(ctx, l.TTL+c.randDuration(l.TTL))
			l.update(token, heldUntil)
			return
		}

		start := time.Now()
		out, outcome := c.do(lincheck.Input{Kind: lincheck.Renew, Key: l.Key, Tag: tag, TTL: l.TTL})
		if outcome == harness.Done && out.Refused {
			return // the lock has expired
		}
		if outcome == harness.Done {
			heldUntil = start.Add(l.MinTTL)
		}
		notify.Sleep(ctx, l.TTL/4)
	}
}

// Check returns the violations and a summary. Call it after all clients have returned.
func (l *Lock) Check() (violations []string, summary string) {
	return l.violations, fmt.Sprintf("%s: the counter accepted %d updates, and fenced %d by former holders", l.Key, l.updates, l.fenced)
}
