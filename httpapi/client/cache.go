package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition/notify"
)

// ErrStale means that a [Cache] refuses a read, because it has not been current for too long, or has ended. Such an error also
// matches ErrNotDone.
var ErrStale = errors.New("the cache is stale")

var (
	errCacheClosed  = errors.New("it has been closed")
	errCacheLoading = errors.New("the keys are still being loaded")
	errCachePaused  = errors.New("the watch has not run, as when the process was frozen or the machine slept")
)

// NoStaleLimit is the MaxStale of a Cache that returns old values throughout any outage.
const NoStaleLimit time.Duration = math.MaxInt64

// CacheOptions configures [Client.Cache].
type CacheOptions struct {
	// MaxStale is how long reads still succeed after the Cache has stopped being current; 0 means a minute. Noticing an
	// outage can take another 45 s.
	MaxStale time.Duration
	// OnChange, if not nil, gets the sorted keys that were written or deleted after the Cache was loaded. Its calls run one at
	// a time, in a goroutine of their own, and may use the Cache. A slow call delays only the next call, which gets all keys
	// that have changed meanwhile.
	OnChange func(keys []string)
}

// Cache is a local copy of all keys with a prefix, which a watch keeps current. It is safe for concurrent use.
//
// A write arrives a moment after it has succeeded, even the program's own, and the writes of a transaction arrive one by one.
// If that matters, read through the Client.
type Cache struct {
	prefix   string
	maxStale time.Duration
	pool     *pool
	cancel   context.CancelCauseFunc // ends the watch
	changed  notify.Signal           // fires when the Cache is found to be current, or has ended

	mu       sync.RWMutex // only the watch's goroutine changes the fields below, except for end
	records  map[string]record.Record
	wait     error                   // why the Cache is not current, as of the watch's last activity; nil if it is
	end      error                   // why the Cache has ended; nil while it runs
	active   stopwatch               // time since the watch last had an event or a report, or began an attempt
	stale    stopwatch               // time since the Cache stopped being current; until then, minus the time to the watch's deadline
	isPaused bool                    // the watch has not run for a while, so the events of this attempt may be old
	abort    context.CancelCauseFunc // ends the watch's current attempt
}

// Cache loads all keys that start with prefix, and keeps them current in the background until [Cache.Close]. ctx limits
// only the loading. The Cache handles failures, reports its status (see WithWatchStatus) and ends in the same way as Watch.
func (c *Client) Cache(ctx context.Context, prefix string, options CacheOptions) (*Cache, error) {
	if options.MaxStale < 0 {
		return nil, badArgument("Cache", "MaxStale is %v: give a positive time, or NoStaleLimit", options.MaxStale)
	}

	watchCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	now := c.cluster.pool.startStopwatch()
	k := &Cache{
		prefix: prefix, maxStale: cmp.Or(options.MaxStale, time.Minute), pool: c.cluster.pool, cancel: cancel,
		wait: errCacheLoading, active: now, stale: now, abort: func(error) {},
	}
	f := newFollower()
	go k.run(watchCtx, c, f)
	go tellProgram(watchCtx, f.unread, c.newWatchStatus(ctx), options.OnChange)

	if err := k.await(ctx); err != nil {
		k.Close()
		return nil, copyError(watchRequest, err)
	}
	return k, nil
}

// Get returns a copy of a key's value. Its TTL is the one that remained when the value arrived. Get fails with ErrStale, or if
// the key lacks the Cache's prefix.
func (k *Cache) Get(key string) (Value, error) {
	if !strings.HasPrefix(key, k.prefix) {
		return Value{}, badArgument("Cache", "the key %.200q is outside the prefix %.200q: give the whole key", key, k.prefix)
	}

	k.mu.RLock()
	defer k.mu.RUnlock()
	r, found := k.records[key]
	if err := k.checkRead(); err != nil || !found {
		return Value{}, err
	}
	return cloneValue(r), nil
}

// All returns a copy of all keys and their values. It fails with ErrStale.
func (k *Cache) All() (map[string]Value, error) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	if err := k.checkRead(); err != nil {
		return nil, err
	}

	values := make(map[string]Value, len(k.records))
	for key, r := range k.records {
		values[key] = cloneValue(r)
	}
	return values, nil
}

func cloneValue(r record.Record) Value {
	r.Value = slices.Clone(r.Value)
	return valueOf(r)
}

// Current reports whether the Cache is current, as far as its watch can tell.
func (k *Cache) Current() bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	_, reason := k.lag()
	return reason == nil
}

// WaitCurrent blocks until the Cache is current. It fails with ErrStale if ctx is done first, or the Cache has ended. On a
// platform that freezes the process between requests, call it at the start of each request.
func (k *Cache) WaitCurrent(ctx context.Context) error { return staleError(k.await(ctx)) }

// Close ends the watch. Later reads fail with ErrStale. It does not wait for a call of OnChange.
func (k *Cache) Close() {
	k.cancel(errCacheClosed)
	k.finish(errCacheClosed)
}

func (k *Cache) await(ctx context.Context) error {
	for {
		changed := k.changed.Next()
		k.mu.RLock()
		_, reason := k.lag()
		hasEnded := k.end != nil
		k.mu.RUnlock()
		if reason == nil || hasEnded {
			return reason
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return &Error{Request: watchRequest, Code: codeOf(reason), Err: fmt.Errorf("%w: %w", context.Cause(ctx), reason)}
		}
	}
}

// checkRead returns the error of a read, if it must fail. k.mu must be held.
func (k *Cache) checkRead() error {
	if lag, reason := k.lag(); lag > k.maxStale || k.end != nil {
		return staleError(reason)
	}
	return nil
}

func staleError(reason error) error {
	if reason == nil {
		return nil
	}
	return &Error{Request: "Cache", Code: codeOf(reason), Err: fmt.Errorf("%w: %w", ErrStale, reason)}
}

// lag returns for how long and why the Cache has not been current. The reason is nil if it is. k.mu must be held.
func (k *Cache) lag() (_ time.Duration, reason error) {
	lag := k.stale.elapsed()
	if lag <= 0 {
		return 0, cmp.Or(k.end, k.wait)
	}

	if k.hasPaused() {
		k.abort(errIdle) // the watch's own timer may have stopped with the machine
	}
	return lag, cmp.Or(k.end, k.wait, errCachePaused)
}

// hasPaused reports whether the watch has missed its own deadline. Heartbeats from that time may still lie in the socket.
func (k *Cache) hasPaused() bool { return k.active.elapsed() > watchIdleTimeout }

// run is the watch's goroutine. It applies changes itself, so that a slow OnChange cannot delay them.
func (k *Cache) run(ctx context.Context, c *Client, f *follower) {
	defer close(f.unread)
	report := func(reason error) {
		f.wait = reason
		k.update(f, nil)
		f.publish(nil)
	}
	beginAttempt := func(abort context.CancelCauseFunc) { k.update(f, abort) }

	for e, err := range c.watch(ctx, Watching{Prefix: k.prefix}, report, beginAttempt) {
		if err != nil {
			k.finish(err)
			return
		}
		f.stage(&e)
		k.update(f, nil)
	}
}

// update takes over the follower's changes and status. newAttempt is not nil if the watch is about to reconnect.
func (k *Cache) update(f *follower, newAttempt context.CancelCauseFunc) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.hasPaused() {
		k.isPaused = true
		k.abort(errIdle)
	}
	if k.isPaused {
		f.wait = cmp.Or(f.wait, errCachePaused) // until a new connection reports that it has caught up
	}
	if newAttempt != nil {
		k.isPaused, k.abort = false, newAttempt
	}
	k.active = k.pool.startStopwatch()

	k.wait = f.wait
	if changes := f.take(); changes == nil {
		k.wait = cmp.Or(f.wait, errCacheLoading)
	} else if k.records == nil {
		k.records = make(map[string]record.Record, len(changes))
		changes.applyTo(k.records)
	} else if changes.applyTo(k.records) {
		f.publish(changes)
	}

	if k.wait == nil {
		k.stale = k.active.delayed(watchIdleTimeout)
		k.changed.Fire()
	} else if k.stale.elapsed() < 0 {
		k.stale = k.active
	}
}

func (k *Cache) finish(reason error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.end = cmp.Or(k.end, reason)
	k.changed.Fire()
}

// tellProgram calls the program's callbacks, until ctx is done or the watch has ended.
func tellProgram(ctx context.Context, unread <-chan followerNews, status *watchStatus, onChange func(keys []string)) {
	for news := range unread {
		if ctx.Err() != nil {
			return
		}
		if news.changes != nil && onChange != nil {
			onChange(slices.Sorted(maps.Keys(news.changes)))
		}
		status.report(news.wait)
	}
}
