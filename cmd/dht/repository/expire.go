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
	cluster, keptWhole := "", 0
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
		err = w.verifyNewest(ctx, chains[len(chains)-1])
	}
	return expired, err
}

func (w *Writer) verifyNewest(ctx context.Context, newest chain) error {
	if err := verify(ctx, w.store, newest, nil); err != nil {
		return err
	}
	w.damage = newest.last().Err
	if w.damage != nil {
		return fmt.Errorf("%w; the older chains stay until there is a new one, as with --full", w.damage)
	}
	return nil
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
