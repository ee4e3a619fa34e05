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

// ErrLockLost is the context.Cause of a Lock's context when another client may hold the lock now.
var ErrLockLost = errors.New("the lock is lost")

// Lock is a distributed lock: a key with a TTL, which its holder renews in the background. Acquire one with
// Client.Lock.
//
// A holder that is paused can lose the lock without noticing. So pass Token to the resource that the lock protects,
// which must reject tokens lower than the highest it has seen.
type Lock struct {
	client     *Client
	key        string
	ttl        time.Duration
	token      Version
	validUntil time.Time // no other client can acquire the lock before then

	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when keepAlive has returned
}

// Token returns the fencing token, which is higher than that of any earlier holder.
func (l *Lock) Token() Version { return l.token }

// Context returns a context that is cancelled when the lock is lost, with ErrLockLost as its cause. It is also
// cancelled by Unlock, and with the context passed to Client.Lock.
func (l *Lock) Context() context.Context { return l.ctx }

// Lock blocks until key does not exist, and acquires the lock. Waiters are served in order of arrival. The lock is
// renewed until Unlock is called or ctx is done, and expires if it is not renewed for ttl. While the cluster is
// unavailable, Lock retries until ctx is done.
func (c *Client) Lock(ctx context.Context, key string, ttl time.Duration) (*Lock, error) {
	// The value is unique, so that this caller recognizes its lock if the response is lost. It also shows
	// operators who holds the lock.
	host, _ := os.Hostname()
	owner := fmt.Sprintf("%s %d %s", host, os.Getpid(), rand.Text())
	l := &Lock{key: key, ttl: ttl, done: make(chan struct{})}
	options := PutOptions{TTL: ttl, Condition: Condition{IfAbsent: true, Wait: longPollTimeout}}
	for {
		// A lock means nothing in another cluster, where another client may hold it.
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
			continue // another client held it throughout the long poll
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
		case noVersion: // as a fencing token, it would be higher than all later ones
			put := call{method: http.MethodPost, path: keyPath + key}
			return nil, put.fail(errors.New("a lock needs the ETag as its fencing token, but a proxy removes it"), true)
		}
		// The TTL may have started as early as the request, which may have waited long, or even earlier if a
		// response was lost. Unless the lock is certainly fresh, renew it before returning it.
		l.token, l.validUntil = token, start.Add(ttl)
		if (err == nil && time.Since(start) < ttl/4) || l.renew(ctx, time.Now().Add(ttl)) == nil {
			l.ctx, l.cancel = context.WithCancelCause(ctx)
			go l.keepAlive()
			return l, nil
		}
	}
}

// Unlock releases the lock. It returns ErrCondition if the lock had already been lost.
func (l *Lock) Unlock(ctx context.Context) error {
	l.cancel(nil)
	<-l.done
	_, err := l.client.Delete(ctx, l.key, Condition{IfVersion: l.token})
	return err
}

// renew extends the lock to ttl from now. It gives up at the deadline.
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

// keepAlive renews the lock until its context is done. If renewals fail, it cancels the context a tenth of the TTL
// before another client can acquire the lock.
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
