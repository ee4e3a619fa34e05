package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// longestPause is how much the longest gap between two points counts towards the age of those before it. A clock that
// has jumped by a year looks just like backups that had stopped, and neither should wipe out the history.
const longestPause = time.Hour

// ErrUnverified means that Expire has deleted nothing, because a chain is still being read back. A later call goes on.
var ErrUnverified = errors.New("no chain that stays has been read back yet")

// Expire deletes the chains whose points are all more than keep older than the latest one, and returns the number of
// their points. It leaves the chains of other clusters, and deletes nothing unless a whole chain stays.
//
// To know that, it may have to read a chain back. If the timeout, which may be nil, comes first, it returns ErrUnverified.
func (w *Writer) Expire(ctx context.Context, keep time.Duration, timeout <-chan time.Time) (points int, err error) {
	c, err := readCatalog(ctx, w.store, chainPrefix)
	if err != nil {
		return 0, err
	}
	expired, kept, err := w.findExpired(ctx, c.chains, keep)
	if err != nil || len(expired) == 0 {
		return 0, err
	}

	newest := c.chains[len(c.chains)-1]
	if err := w.ensureWholeChainStays(ctx, kept, newest, timeout); err != nil {
		return 0, err
	}
	expired, err = w.withoutPinned(ctx, expired) // again, because the read may have taken hours
	if err != nil {
		return 0, err
	}

	points, err = w.deleteChains(ctx, expired)
	if points > 0 { // a deletion that keeps failing must not cost a read each time
		w.rereading = 0
	}
	if err != nil && w.verdictOn(newest).wholePoints > 0 {
		// A legal hold may last for months. Without this marker, each run from cron would read the chain back again.
		_ = w.putMarker(ctx, newest[0].ID+verifiedExt)
	}
	return points, err
}

// findExpired returns the chains to delete, and those within keep that have no known damage.
func (w *Writer) findExpired(ctx context.Context, chains []chain, keep time.Duration) (expired, kept []chain, err error) {
	old := countOld(chains, keep)
	if old == 0 {
		return nil, nil, nil
	}

	cluster := ""
	for i, c := range slices.Backward(chains) {
		m, err := w.lastReadable(ctx, c)
		if err != nil {
			return nil, nil, err
		}
		if m != nil && i == len(chains)-1 {
			cluster = m.Cluster
		}
		if m == nil || m.Cluster != cluster {
			continue
		}

		if i < old {
			expired = append(expired, c)
		} else if c.checkSizes(m) == nil && w.verdictOn(c).damage == nil {
			kept = append(kept, c)
		}
	}

	expired, err = w.withoutPinned(ctx, expired)
	return expired, kept, err
}

// ensureWholeChainStays returns nil if one of the kept chains has been read back.
func (w *Writer) ensureWholeChainStays(ctx context.Context, kept []chain, newest chain, timeout <-chan time.Time) error {
	hasSpare := len(kept) > 1
	if hasSpare && slices.ContainsFunc(kept, w.isVerified) {
		return nil
	}

	// If everything will depend on one chain, a verdict that may be a week old is not enough.
	if !hasSpare && w.rereading != newest.number() && w.verdictOn(newest).damage == nil {
		w.forgetVerdict(newest)
		w.rereading = newest.number()
	}
	if w.verdictOn(newest).wholePoints == 0 {
		w.startReadBack(ctx, newest)
		if !w.awaitReadBack(timeout) {
			return ErrUnverified
		}
	}

	v := w.verdictOn(newest)
	switch {
	case v.damage != nil:
		return fmt.Errorf("%w; the older chains stay until there is a new one, as with --full", v.damage)
	case v.wholePoints > 0:
		return nil
	case v.isDenied() && hasSpare: // this writer will never know more than the sizes, and must not fill the store
		return nil
	}
	return cmp.Or(v.err, ErrUnverified)
}

func (w *Writer) isVerified(c chain) bool {
	return w.verdictOn(c).wholePoints > 0 || c[0].has(verifiedExt)
}

// deleteChains deletes what it can, and returns the number of points that are gone, and the first error.
func (w *Writer) deleteChains(ctx context.Context, chains []chain) (points int, first error) {
	w.growing = 0 // so that the next point finishes this, if it fails
	for _, old := range chains {
		err := w.beginDeletion(ctx, old)
		if err == nil {
			points += len(old)
		}
		first = cmp.Or(first, err)
	}

	c, err := readCatalog(ctx, w.store, chainPrefix)
	if err == nil {
		err = w.empty(ctx, c.trash...)
	}
	return points, cmp.Or(first, err)
}

// beginDeletion turns a chain into garbage: see Point.isBeingDeleted.
func (w *Writer) beginDeletion(ctx context.Context, c chain) error {
	if w.reading != nil && w.reading.chain == c.number() {
		w.stopReadBack() // it would report the deletion as damage
	}
	delete(w.verdicts, c.number())

	if err := w.putMarker(ctx, c[0].ID+expiredExt); err != nil {
		return err
	}
	return w.lock.Delete(ctx, c[0].ID+manifestExt)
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
