package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"
)

// ErrLockLost is the cause when the context of a Lock ends because another client may have the lock now.
var ErrLockLost = errors.New("the lock is lost")

// Lock is a key that exists while a client has the lock. It has a value with a TTL, which its owner renews.
// Make one with Client.Lock.
//
// If an owner is delayed, it may lose its lock without noticing. So pass Token to the service that the lock
// protects. That service must refuse all tokens below the highest one that it has seen.
type Lock struct {
	client     *Client
	key        string
	ttl        time.Duration
	token      Version
	validUntil time.Time // until then, no other client gets the lock

	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the lock is not renewed any more
}

// Token returns a number that is higher than the token of any earlier owner.
func (l *Lock) Token() Version { return l.token }

// Context ends when the lock is lost, and its cause is then ErrLockLost. It also ends when the lock is
// unlocked, and when the context of Client.Lock ends.
func (l *Lock) Context() context.Context { return l.ctx }

// Lock waits until a key has no value, and takes the lock. The client that has waited for the longest time is
// the first. The lock is renewed until Unlock or the end of ctx. If it was not renewed for ttl, other clients
// can get it. While the node does not serve, Lock tries again until ctx ends.
func (c *Client) Lock(ctx context.Context, key string, ttl time.Duration) (*Lock, error) {
	// The value is unique. So if the answer is lost, this caller recognizes its lock. It also shows people
	// who has the lock.
	host, _ := os.Hostname()
	owner := fmt.Sprintf("%s %d %s", host, os.Getpid(), rand.Text())
	l := &Lock{key: key, ttl: ttl, done: make(chan struct{})}
	options := PutOptions{TTL: ttl, Condition: Condition{IfAbsent: true, Wait: longPollTimeout}}
	for {
		// In another cluster, another client may have the lock.
		pinned, err := c.pinCluster(ctx)
		if err != nil {
			if isPermanent(err) || !sleep(ctx, retryInterval) {
				return nil, err
			}
			continue
		}
		l.client = pinned
		start := time.Now()
		token, err := pinned.Put(ctx, key, []byte(owner), options)
		switch {
		case err == nil:
		case errors.Is(err, ErrCondition) && time.Since(start) >= retryInterval:
			continue // another client has had it during the whole wait
		case isPermanent(err) || !sleep(ctx, retryInterval):
			return nil, err
		default:
			start = time.Now()
			if value, err := pinned.Get(ctx, key); err == nil && string(value.Bytes) == owner {
				token = value.Version
			}
		}
		switch token {
		case 0:
			continue
		case noVersion: // as a token, it would be higher than any later one
			put := call{method: http.MethodPost, path: keyPath + key}
			return nil, put.fail(errors.New("a lock needs the ETag as its fencing token, but a proxy removes it"), true)
		}
		// The lock may be as old as the request, which may have waited. If an answer was lost, it may be even
		// older.
		l.token, l.validUntil = token, start.Add(ttl)
		if (err == nil && time.Since(start) < ttl/4) || l.renew(ctx, time.Now().Add(ttl)) == nil {
			l.ctx, l.cancel = context.WithCancelCause(ctx)
			go l.keepAlive()
			return l, nil
		}
	}
}

// Unlock releases the lock. It returns ErrCondition if the lock was lost before.
func (l *Lock) Unlock(ctx context.Context) error {
	l.cancel(nil)
	<-l.done
	_, err := l.client.Delete(ctx, l.key, Condition{IfVersion: l.token})
	return err
}

// renew makes the lock last for ttl from now on. It gives up at the deadline.
func (l *Lock) renew(ctx context.Context, deadline time.Time) error {
	start := time.Now()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := l.client.Renew(ctx, l.key, l.ttl, Condition{IfVersion: l.token})
	if err == nil {
		l.validUntil = start.Add(l.ttl)
	}
	return err
}

// keepAlive renews the lock until its context ends. If it cannot renew the lock, it ends the context before
// another client can get the lock.
func (l *Lock) keepAlive() {
	defer close(l.done)
	next := l.ttl / 3
	for {
		select {
		case <-time.After(next):
		case <-l.ctx.Done():
			return
		}
		deadline := l.validUntil.Add(-l.ttl / 10)
		err := l.renew(l.ctx, deadline)
		switch {
		case l.ctx.Err() != nil:
			return
		case err == nil:
			next = l.ttl / 3
		case errors.Is(err, ErrCondition) || !time.Now().Before(deadline):
			l.cancel(fmt.Errorf("%w: %w", ErrLockLost, err))
			return
		default:
			next = min(l.ttl/20, time.Until(deadline))
		}
	}
}
