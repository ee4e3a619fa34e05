package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/partition/notify"
)

// The lock of a bucket is a lease. It needs listings that show all finished writes. It needs neither conditional writes,
// which many stores ignore, nor clocks that agree. Each writer has two objects with a random ID:
//
//	.lock/ID.claim      written once
//	.lock/ID.heartbeat  overwritten with new content every renewInterval
//
// To acquire, a writer stores its claim and then lists. It has the lock if it finds nobody else. Of two that race, at
// least one finds the other.
//
// To renew, it stores its heartbeat and then lists. If its claim is still there, it may write for leaseTerm from the
// start of that renewal. So a lease that has run out during an outage resumes, unless it was taken over.
//
// To take over, a writer watches these objects stay unchanged for abandonedAfter, by when their lease has run out. It
// deletes the claim and then lists. Either it finds a new heartbeat, or that heartbeat's renewal finds no claim.
const (
	renewInterval  = 10 * time.Second
	leaseTerm      = 30 * time.Second
	abandonedAfter = 45 * time.Second
	watchInterval  = time.Second

	// cleanupTimeout limits what is still done for a caller that has given up.
	cleanupTimeout = 10 * time.Second

	lockPrefix  = lockName + "/"
	claimSuffix = ".claim"
)

var errLeaseExpired = errors.New("S3 responds too slowly to keep the repository's lock")

// bucketWriter is the Writer of a bucket.
type bucketWriter struct {
	*bucket
	claim, heartbeat string // names of objects

	renewed atomic.Pointer[time.Time] // the start of a successful renewal
	isLost  atomic.Bool

	stopRenewing context.CancelFunc
	hasStopped   chan struct{}
}

func (b *bucket) Lock(ctx context.Context) (Writer, error) {
	if err := b.awaitUnlocked(ctx); err != nil {
		return nil, b.describe("lock", "", err)
	}

	id := lockPrefix + rand.Text()
	w := &bucketWriter{bucket: b, claim: id + claimSuffix, heartbeat: id + ".heartbeat", hasStopped: make(chan struct{})}
	if err := w.acquire(ctx); err != nil {
		w.release() // what stays is taken over
		return nil, b.describe("lock", "", err)
	}

	background, stop := context.WithCancel(context.Background())
	w.stopRenewing = stop
	go w.keepRenewing(background)

	if err := w.abortAbandonedUploads(ctx); err != nil {
		b.notify(fmt.Sprintf("an unfinished upload still takes space in %s: %v", b, explain(err)))
	}
	return w, nil
}

// listLocks returns a version for each claim and heartbeat, by name.
func (b *bucket) listLocks(ctx context.Context) (map[string]string, error) {
	objects, err := b.list(ctx, lockPrefix)
	versions := make(map[string]string)
	for _, info := range objects {
		if checkName(strings.TrimPrefix(info.Key, lockPrefix)) == nil {
			versions[info.Key] = info.ETag + " " + info.LastModified.String()
		}
	}
	return versions, err
}

// awaitUnlocked returns ErrLocked as soon as a writer shows a sign of life. It removes the lock of one that shows none.
func (b *bucket) awaitUnlocked(ctx context.Context) error {
	locks, err := b.listLocks(ctx)
	if err != nil || len(locks) == 0 {
		return err
	}

	b.notify(fmt.Sprintf("%s is locked: waiting up to %v to see whether that backup still runs", b, abandonedAfter))
	deadline := time.Now().Add(abandonedAfter)
	for len(locks) > 0 && time.Now().Before(deadline) {
		if !notify.Sleep(ctx, watchInterval) {
			return context.Cause(ctx)
		}
		if err := b.checkUnchanged(ctx, locks); err != nil {
			return err
		}
	}

	if err := b.removeLocks(ctx, locks, claimSuffix); err != nil {
		return err
	}
	if err := b.checkUnchanged(ctx, locks); err != nil {
		return err
	}
	return b.removeLocks(ctx, locks, "")
}

// checkUnchanged returns ErrLocked if a lock was written since these were listed. It drops those that are gone.
func (b *bucket) checkUnchanged(ctx context.Context, locks map[string]string) error {
	current, err := b.listLocks(ctx)
	if err != nil {
		return err
	}
	for name, version := range current {
		if version != locks[name] {
			return ErrLocked
		}
	}

	clear(locks)
	maps.Copy(locks, current)
	return nil
}

func (b *bucket) removeLocks(ctx context.Context, locks map[string]string, suffix string) error {
	for name := range locks {
		if !strings.HasSuffix(name, suffix) {
			continue
		}
		if err := b.retry(ctx, func() error { return b.remove(ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}

// acquire backs off after a tie, so that one of the writers wins.
func (w *bucketWriter) acquire(ctx context.Context) error {
	return retryBriefly(ctx, func() error {
		w.renewed.Store(new(time.Now()))
		if err := w.putWhole(ctx, w.claim, []byte(rand.Text())); err != nil {
			return err
		}

		locks, err := w.listLocks(ctx)
		switch {
		case err != nil:
			return err
		case locks[w.claim] == "":
			return errors.New("a listing lacks an object that was just written: a repository needs a strongly consistent store")
		case len(locks) > 1:
			return cmp.Or(w.remove(ctx, w.claim), ErrLocked)
		}
		return nil
	})
}

func (w *bucketWriter) keepRenewing(ctx context.Context) {
	defer close(w.hasStopped)
	for notify.Sleep(ctx, renewInterval) && !w.isLost.Load() {
		attempt, cancel := context.WithTimeout(ctx, renewInterval)
		retryBriefly(attempt, func() error { return w.renew(attempt) }) // checkLock reports a failure, once it matters
		cancel()
	}
}

func (w *bucketWriter) renew(ctx context.Context) error {
	start := time.Now()
	if err := w.putWhole(ctx, w.heartbeat, []byte(rand.Text())); err != nil {
		return err
	}

	locks, err := w.listLocks(ctx)
	if err != nil {
		return err
	}
	if locks[w.claim] == "" {
		w.isLost.Store(true)
		return ErrLockLost
	}

	w.renewed.Store(&start)
	return nil
}

// hasLease asks the wall clock too, because the monotonic clock stops while a machine sleeps.
func (w *bucketWriter) hasLease() bool {
	renewed := *w.renewed.Load()
	return max(time.Since(renewed), time.Since(renewed.Round(0))) < leaseTerm
}

// checkLock returns nil if there has been no other writer since Lock.
func (w *bucketWriter) checkLock(ctx context.Context) error {
	if w.isLost.Load() {
		return ErrLockLost
	}
	if w.hasLease() {
		return nil
	}
	err := w.renew(ctx)
	if err == nil && !w.hasLease() {
		return errLeaseExpired
	}
	return err
}

// whileLocked retries a request that changes the store. Nothing can recall a request that is on its way, so a success
// counts only if the lock has outlasted it.
func (w *bucketWriter) whileLocked(ctx context.Context, request func() error) error {
	err := w.retry(ctx, func() error {
		if err := w.checkLock(ctx); err != nil {
			return err
		}
		return request()
	})
	if err != nil {
		return err
	}
	return w.retry(ctx, func() error { return w.checkLock(ctx) })
}

func (w *bucketWriter) Unlock() error {
	w.isLost.Store(true)
	w.stopRenewing()
	<-w.hasStopped
	return w.describe("unlock", "", w.release())
}

func (w *bucketWriter) release() error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	return w.removeLocks(ctx, map[string]string{w.claim: "", w.heartbeat: ""}, "")
}
