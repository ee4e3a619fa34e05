package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition/notify"
)

// ErrLockLost is the context.Cause of a Lock's context when another client may hold the lock now.
var ErrLockLost = errors.New("the lock is lost")

// ErrLockBusy means that TryLock has failed because other clients held the lock. Such an error also matches ErrCondition.
var ErrLockBusy = errors.New("the lock is held by another client")

// Lock is a distributed lock: a key with a TTL, which its holder renews in the background. Acquire one with
// Client.Lock or Client.TryLock. Do not write to the key, because that ends the lock.
//
// A holder that is paused can lose the lock without noticing. So pass Token to the resource that the lock protects,
// which must reject tokens lower than the highest it has seen.
type Lock struct {
	session session // pinned to the cluster of the last request
	key     string
	ttl     time.Duration
	token   Version
	renewed stopwatch // time since the last successful request was sent; the lock is ours until it reaches ttl
	// pendingIdempotencyKey identifies a lock request whose outcome is unknown. It is empty if there is no such
	// request.
	pendingIdempotencyKey string
	mayHold               bool // the lock was or may have been granted, and no other holder was seen since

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
// unavailable, Lock retries until ctx is done. It fails at once if retrying cannot help, as with a wrong token or an
// untrusted certificate.
//
// To limit the wait, call [Client.TryLock]. A deadline on ctx would also stop the renewals, and so let another client
// acquire the lock while you work.
func (c *Client) Lock(ctx context.Context, key string, ttl time.Duration) (*Lock, error) {
	return c.TryLock(ctx, key, ttl, waitForever)
}

// waitForever is the wait that Lock passes to TryLock. Only the caller's context then limits the requests.
const waitForever time.Duration = math.MaxInt64

// lockGrace is the extra time that TryLock allows for a response after its wait has elapsed. It covers a failover.
const lockGrace = 5 * time.Second

// TryLock is like Lock, but fails with ErrLockBusy if other clients hold the lock throughout wait. With a wait of 0 or
// less, it tries once. Unlike a deadline on ctx, wait does not limit how long the lock is held.
//
// Nodes wait in whole seconds, so later waiters can overtake TryLock during its last second. If no node responds,
// TryLock fails with ErrNotDone or ErrUnknown at most 5 s after wait has elapsed. If the lock was granted but the
// response was lost, the lock is released in the background, or else expires.
func (c *Client) TryLock(ctx context.Context, key string, ttl, wait time.Duration) (*Lock, error) {
	return c.TryLockWithValue(ctx, key, ttl, wait, nil)
}

// LockWithValue is like [Client.Lock], and publishes a value, such as a leader's address. [Client.LockHolder] returns
// the value while the lock is held. Keep the value well below 64 KiB, the limit for a write that waits.
func (c *Client) LockWithValue(ctx context.Context, key string, ttl time.Duration, value []byte) (*Lock, error) {
	return c.TryLockWithValue(ctx, key, ttl, waitForever, value)
}

// TryLockWithValue is like [Client.TryLock], and publishes a value as [Client.LockWithValue] does.
func (c *Client) TryLockWithValue(ctx context.Context, key string, ttl, wait time.Duration, value []byte) (*Lock, error) {
	put := call{method: http.MethodPost, path: keyPath + key}
	if err := checkLock(ctx, put.name(), ttl); err != nil {
		return nil, err
	}

	// The stored value is unique, so that this caller recognizes its lock if the response is lost. It also shows
	// operators who holds the lock.
	host, _ := os.Hostname()
	owner := fmt.Sprintf("%s %d %s", host, os.Getpid(), rand.Text())
	if len(value) > 0 {
		owner += valueMark + string(value)
	}
	l := &Lock{key: key, ttl: ttl, done: make(chan struct{})}

	until := time.Now().Add(max(wait, 0))
	waitCtx := ctx
	if wait != waitForever {
		var cancel context.CancelFunc
		waitCtx, cancel = context.WithDeadline(ctx, until.Add(lockGrace))
		defer cancel()
	}

	err := l.acquire(waitCtx, c.session(), owner, until)
	if err != nil {
		if reqErr, ok := errors.AsType[*Error](err); ok && l.mayHold {
			reqErr.markUnknown("the lock may have been granted")
			go l.abandon(context.WithoutCancel(ctx), owner)
		} else if ok && reqErr.Is(ErrCondition) {
			reqErr.Err = ErrLockBusy
		}
		return nil, err
	}

	l.ctx, l.cancel = context.WithCancelCause(ctx)
	go l.keepAlive()
	return l, nil
}

// valueMark separates the holder's unique name from its value in a lock's key. All clients use this format.
const valueMark = "\nvalue="

// errNoToken is the failure of a lock whose version is noVersion, which as a token would be higher than all later ones.
var errNoToken = errors.New("a lock needs the ETag as its fencing token, but the response has none: " +
	"check whether a proxy removes that header")

// LockHolder describes the current holder of a lock. The zero value means that the lock is free.
type LockHolder struct {
	Held  bool
	Value []byte  // empty if the holder gave none
	Token Version // the holder's fencing token
}

// LockHolder returns the value and the fencing token of a lock's current holder. A free lock is not an error: Held is
// false. A holder that has died is returned until its lock expires.
func (c *Client) LockHolder(ctx context.Context, key string) (LockHolder, error) {
	stored, err := c.Get(ctx, key)
	if err != nil || !stored.Found {
		return LockHolder{}, err
	}
	if stored.Version == noVersion {
		get := call{method: http.MethodGet, path: keyPath + key}
		return LockHolder{}, get.fail(errNoToken, false)
	}

	_, value, _ := bytes.Cut(stored.Bytes, []byte(valueMark))
	return LockHolder{Held: true, Value: value, Token: stored.Version}, nil
}

// acquire waits for the key to be absent, and then writes owner to it. The until argument is the deadline for retries.
func (l *Lock) acquire(ctx context.Context, s session, owner string, until time.Time) error {
	left := func() time.Duration { return max(time.Until(until), 0) }
	pause := func() bool { return notify.Sleep(ctx, min(retryInterval, left())) }
	start := time.Now()
	isFinal := func(err error) bool { return isPermanent(err) && !s.awaitsRenewal(err, start) }
	for {
		// A lock means nothing in another cluster, where another client may hold it.
		clusterID, err := s.currentCluster(ctx)
		if clusterID == "" {
			if isFinal(err) || left() == 0 || !pause() {
				return err
			}
			continue
		}
		l.session = s.pinnedTo(clusterID)

		sent := time.Now()
		token, err := l.request(ctx, owner, min(longPollTimeout, left()))
		isLast := left() == 0
		if errors.Is(err, ErrCondition) && time.Since(sent) >= retryInterval && !isLast {
			continue // another client held the lock throughout the long poll
		}
		if err != nil {
			hasRestarted := hasCode(err, errcode.WrongCluster) && !s.failsOver()
			if (isFinal(err) && !hasRestarted) || !pause() {
				return err
			}
			token = l.tokenOf(ctx, owner)
		}

		switch {
		case token == 0 && isLast:
			return err
		case token == 0:
			continue
		case token == noVersion:
			put := call{method: http.MethodPost, path: keyPath + l.key}
			return put.fail(errNoToken, true)
		}

		// The TTL may have started as early as the request, which may have waited long, or even earlier if a
		// response was lost. Unless the lock is certainly fresh, renew it before returning it.
		l.token = token
		l.mayHold = true
		if (err == nil && l.renewed.elapsed() < l.ttl/4) || l.renew(ctx, l.ttl) == nil {
			return nil
		}
	}
}

// request asks for the lock. If an earlier request's outcome is unknown, it reuses that idempotency key. Otherwise a
// delayed duplicate of the earlier request could acquire the lock after its release.
func (l *Lock) request(ctx context.Context, owner string, wait time.Duration) (_ Version, err error) {
	s := l.session
	defer s.beginCall(ctx, Call{Operation: "put", Key: l.key}).end(&err)

	s.toleratesUnknown = true
	if l.pendingIdempotencyKey == "" {
		l.renewed = s.cluster.pool.startStopwatch()
	}

	put := putCall(l.key, []byte(owner), PutOptions{TTL: l.ttl, IfAbsent: true, Wait: wait})
	put.idempotencyKey = cmp.Or(l.pendingIdempotencyKey, rand.Text())
	_, h, err := s.fetchWithKey(ctx, put)

	if err == nil || errors.Is(err, ErrCondition) {
		l.pendingIdempotencyKey = ""
		// If acquire could not confirm an earlier grant, the lock that fails the condition may be our own.
		refusal, _ := errors.AsType[*Error](err)
		l.mayHold = err == nil || (l.token != 0 && refusal.Version == l.token)
	} else if errors.Is(err, ErrUnknown) {
		l.pendingIdempotencyKey = put.idempotencyKey
		l.mayHold = true
	}
	return cmp.Or(versionOf(h), noVersion), err
}

// tokenOf returns the key's version if owner holds the lock. It returns 0 otherwise, or if the read fails.
func (l *Lock) tokenOf(ctx context.Context, owner string) Version {
	value, err := l.session.read(ctx, l.key)
	if err != nil || string(value.Bytes) != owner {
		return 0
	}
	return value.Version
}

// unlockTimeout limits the release of a lock after the caller's context has ended.
const unlockTimeout = 5 * time.Second

// Unlock releases the lock. It returns ErrCondition if the lock had already been lost. Always call it when the work has
// stopped: cancelling a context only ends the renewals, so the lock would stay until it expires.
//
// If ctx is already done, as in a deferred call after a cancellation, Unlock still tries for up to 5 s. If ctx ends
// during the call, Unlock returns ErrUnknown, and keeps trying in the background for that long.
func (l *Lock) Unlock(ctx context.Context) error {
	l.cancel(nil)
	<-l.done
	if ctx.Err() != nil {
		return l.releaseDetached(ctx)
	}

	err := l.release(ctx)
	if reqErr, ok := errors.AsType[*Error](err); ok && ctx.Err() != nil && !isRejection(err) {
		reqErr.markUnknown("the release continues in the background")
		go l.releaseDetached(ctx) // on error, the lock expires
	}
	return err
}

func (l *Lock) release(ctx context.Context) error {
	_, err := l.session.delete(ctx, l.key, Condition{IfVersion: new(l.token)})
	return err
}

// releaseDetached releases the lock although ctx is done.
func (l *Lock) releaseDetached(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockTimeout)
	defer cancel()
	return l.release(ctx)
}

// abandon releases a lock that may have been granted although TryLock failed. If the release fails, the lock expires.
func (l *Lock) abandon(ctx context.Context, owner string) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	// Use up the idempotency key with a write that cannot succeed, so that a delayed lock request is not granted.
	if l.pendingIdempotencyKey != "" {
		_, _ = l.session.delete(WithIdempotencyKey(ctx, l.pendingIdempotencyKey), l.key, Condition{IfVersion: new(noVersion)})
	}
	if token := l.tokenOf(ctx, owner); token != 0 {
		_, _ = l.session.delete(ctx, l.key, Condition{IfVersion: new(token)})
	}
}

// renew extends the lock to ttl from now. It gives up after timeout.
func (l *Lock) renew(ctx context.Context, timeout time.Duration) error {
	sent := l.session.cluster.pool.startStopwatch()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	renewal := renewalCall(l.key, l.ttl, Condition{IfVersion: new(l.token)})
	renewal.isLockRenewal = true
	_, _, err := l.session.fetch(ctx, renewal)
	if err == nil {
		l.renewed = sent
	}
	return err
}

// keepAlive renews the lock until its context is done. If renewals fail, it cancels the context a tenth of the TTL
// before another client can acquire the lock. It wakes at least once a second, because timers stop while the machine
// sleeps.
func (l *Lock) keepAlive() {
	defer close(l.done)
	left := func() time.Duration { return l.ttl - l.ttl/10 - l.renewed.elapsed() }
	for notify.Sleep(l.ctx, min(time.Second, left(), max(l.ttl/3-l.renewed.elapsed(), l.ttl/20))) {
		if l.renewed.elapsed() < l.ttl/3 {
			continue
		}
		err := l.renew(l.ctx, left())
		if err != nil && l.ctx.Err() == nil && (errors.Is(err, ErrCondition) || left() <= 0) {
			l.cancel(fmt.Errorf("%w: %w", ErrLockLost, err))
		}
	}
}

// stopwatch measures the age of a lock or a cache. The monotonic clock stops while the machine sleeps, and the wall clock can
// be set back, so it reads both.
type stopwatch struct {
	monotonic, wall time.Time
	wallClock       func() time.Time
}

func (p *pool) startStopwatch() stopwatch {
	return stopwatch{time.Now(), p.wallClock().Round(0), p.wallClock} // Round removes the monotonic reading
}

func (s stopwatch) elapsed() time.Duration {
	return max(time.Since(s.monotonic), s.wallClock().Sub(s.wall))
}

// delayed returns a stopwatch that started d later.
func (s stopwatch) delayed(d time.Duration) stopwatch {
	return stopwatch{s.monotonic.Add(d), s.wall.Add(d), s.wallClock}
}
