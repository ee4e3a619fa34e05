package repository

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// longestPause is how much the longest gap between two points counts towards the age of those before it. A clock that
// has jumped by a year looks just like backups that had stopped, and neither should wipe out the history.
const longestPause = time.Hour

// Expire deletes the chains whose points are all more than keep older than the latest one, and returns the number of
// their points. It leaves the chains of other clusters, and deletes nothing unless a whole chain stays.
func (w *Writer) Expire(ctx context.Context, keep time.Duration) (points int, err error) {
	c, err := readCatalog(ctx, w.store, chainPrefix)
	if err != nil {
		return 0, err
	}
	expired, err := w.findExpired(ctx, c.chains, keep)
	if err != nil || len(expired) == 0 {
		return 0, err
	}
	expired, err = w.withoutPinned(ctx, expired) // only now, because the search may have taken hours
	if err != nil {
		return 0, err
	}

	w.growing = 0 // so that the next point finishes this, if it fails
	for _, old := range expired {
		if err := w.putMarker(ctx, old[0].ID+expiredExt); err != nil {
			return points, err
		}
		if err := w.lock.Delete(ctx, old[0].ID+manifestExt); err != nil { // see Point.isBeingDeleted
			return points, err
		}
		points += len(old)
	}

	_, err = w.sweep(ctx, chainPrefix)
	return points, err
}

func (w *Writer) findExpired(ctx context.Context, chains []chain, keep time.Duration) (expired []chain, err error) {
	old := countOld(chains, keep)
	if old == 0 {
		return nil, nil
	}

	cluster := ""
	keptWhole := 0
	for i, c := range slices.Backward(chains) {
		m, err := w.lastReadable(ctx, c)
		if err != nil {
			return nil, err
		}
		if m != nil && i == len(chains)-1 {
			cluster = m.Cluster
		}

		switch {
		case m == nil || m.Cluster != cluster:
		case i < old:
			expired = append(expired, c)
		case c.checkSizes(m) == nil:
			keptWhole++
		}
	}

	// Reading a chain back takes as long as a full backup, so it is done only if everything will depend on that one.
	if len(expired) > 0 && keptWhole < 2 {
		if isWhole, err := w.verifyNewest(ctx, chains[len(chains)-1]); !isWhole {
			return nil, err
		}
	}
	return expired, nil
}

// verification reads a chain back in the background, so that points go on meanwhile.
type verification struct {
	number int // of the chain
	stop   context.CancelFunc
	done   chan struct{} // closed when the results are set

	damage, err error
}

// verifyNewest returns false without an error if the result is not known within MaxVerifyWait.
func (w *Writer) verifyNewest(ctx context.Context, newest chain) (isWhole bool, err error) {
	if w.verifying == nil || w.verifying.number != newest.last().chain {
		w.stopVerifying()
		w.startVerifying(ctx, newest)
	}
	v := w.verifying

	var timeout <-chan time.Time
	if w.MaxVerifyWait != 0 {
		timeout = time.After(w.MaxVerifyWait)
	}
	select {
	case <-timeout:
		return false, nil
	case <-v.done:
		w.stopVerifying()
	}

	if v.err != nil {
		return false, v.err
	}
	w.damage = v.damage
	if w.damage != nil {
		return false, fmt.Errorf("%w; the older chains stay until there is a new one, as with --full", w.damage)
	}
	return true, nil
}

func (w *Writer) startVerifying(ctx context.Context, c chain) {
	ctx, stop := context.WithCancel(ctx)
	v := &verification{number: c.last().chain, stop: stop, done: make(chan struct{})}
	w.verifying = v
	go func() {
		defer close(v.done)
		v.err = verify(ctx, w.store, c, nil)
		v.damage = c.last().Err
	}()
}

func (w *Writer) stopVerifying() {
	if w.verifying != nil {
		w.verifying.stop()
		<-w.verifying.done
		w.verifying = nil
	}
}

// countOld returns how many chains at the start have no point within keep. The newest is never among them. Ages add up
// from point to point, so that a step of the clock affects only one gap.
func countOld(chains []chain, keep time.Duration) int {
	var later time.Time
	var longestGap, otherGaps time.Duration
	for i, c := range slices.Backward(chains) {
		for _, p := range slices.Backward(c) {
			gap := max(later.Sub(p.Time), 0)
			later = p.Time
			if p.Loss != "" {
				later = time.Time{} // the outage before a loss must not age the point that can undo it
			}

			otherGaps += min(gap, longestGap)
			longestGap = max(gap, longestGap)
			byClock := chains[len(chains)-1].last().Time.Sub(p.Time)
			age := min(otherGaps+min(longestGap, longestPause), byClock)
			if age > keep && p.ID == c.last().ID {
				return i + 1
			}
		}
	}
	return 0
}
