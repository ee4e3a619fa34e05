package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// maxCountedGap caps how much the single longest gap between two points adds to the age of earlier points. Without the
// cap, a clock jump or a long break in backups would expire the whole history at once.
const maxCountedGap = time.Hour

// ErrUnverified means that Expire deleted nothing, because a retained chain is still being verified. Call Expire again
// later.
var ErrUnverified = errors.New("none of the backup chains to keep has been verified yet")

// Expire deletes each chain whose points are all older than the retention period (keep), measured from the latest
// point. It returns the number of points deleted. It keeps pinned chains and the chains of other clusters, and deletes
// nothing unless an intact chain remains.
//
// Expire may have to verify that chain by reading it back. If timeout fires first, it returns ErrUnverified. A nil
// timeout waits indefinitely.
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
	if err := w.ensureIntactChainRemains(ctx, kept, newest, timeout); err != nil {
		return 0, err
	}
	expired, err = w.withoutPinned(ctx, expired) // check pins again, because verification may have taken hours
	if err != nil {
		return 0, err
	}

	points, err = w.deleteChains(ctx, expired)
	// Require a fresh verification before the next expiry, but only if something was deleted. Otherwise a deletion that
	// keeps failing would reread the whole chain each time.
	if points > 0 {
		w.reverifyingChain = 0
	}
	if err != nil && w.verifyResultOf(newest).verifiedPoints > 0 {
		// Record the verification. A legal hold can block deletion for months, and each run from cron would otherwise
		// read the whole chain again.
		_ = w.putMarker(ctx, newest[0].ID+verifiedExt)
	}
	return points, err
}

// findExpired returns the chains to delete, and the retained chains that have no known corruption.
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
		} else if c.checkSizes(m) == nil && w.verifyResultOf(c).damage == nil {
			kept = append(kept, c)
		}
	}

	expired, err = w.withoutPinned(ctx, expired)
	return expired, kept, err
}

// ensureIntactChainRemains returns nil if it is safe to delete old chains, which normally requires that a retained chain
// has been verified by reading it back.
func (w *Writer) ensureIntactChainRemains(ctx context.Context, kept []chain, newest chain, timeout <-chan time.Time) error {
	hasSpare := len(kept) > 1
	if hasSpare && slices.ContainsFunc(kept, w.isVerified) {
		return nil
	}

	// If only one chain will remain, verify it again, because the earlier result may be a week old.
	if !hasSpare && w.reverifyingChain != newest.number() && w.verifyResultOf(newest).damage == nil {
		w.discardVerifyResult(newest)
		w.reverifyingChain = newest.number()
	}
	if w.verifyResultOf(newest).verifiedPoints == 0 {
		w.startReadBack(ctx, newest)
		if !w.awaitReadBack(timeout) {
			return ErrUnverified
		}
	}

	v := w.verifyResultOf(newest)
	switch {
	case v.damage != nil:
		return fmt.Errorf("%w; older backup chains are kept until the next full backup (use --full to make one now)", v.damage)
	case v.verifiedPoints > 0:
		return nil
	case v.isDenied() && hasSpare: // without read access, trust the sizes, or the store would fill up
		return nil
	}
	return cmp.Or(v.err, ErrUnverified)
}

func (w *Writer) isVerified(c chain) bool {
	return w.verifyResultOf(c).verifiedPoints > 0 || c[0].has(verifiedExt)
}

// deleteChains deletes the chains, continuing after errors. It returns the number of points deleted and the first
// error.
func (w *Writer) deleteChains(ctx context.Context, chains []chain) (points int, first error) {
	w.activeChain = 0 // if this deletion fails, the next restore point must clean up all chains
	for _, old := range chains {
		err := w.beginDeletion(ctx, old)
		if err == nil {
			points += len(old)
		}
		first = cmp.Or(first, err)
	}

	c, err := readCatalog(ctx, w.store, chainPrefix)
	if err == nil {
		err = w.emptyTrash(ctx, c.trash...)
	}
	return points, cmp.Or(first, err)
}

// beginDeletion marks a chain as expired and deletes its first manifest, which turns the whole chain into garbage.
func (w *Writer) beginDeletion(ctx context.Context, c chain) error {
	if w.reading != nil && w.reading.chain == c.number() {
		w.stopReadBack() // the verification would report the deleted objects as corruption
	}
	delete(w.verifyResults, c.number())

	if err := w.putMarker(ctx, c[0].ID+expiredExt); err != nil {
		return err
	}
	return w.lock.Delete(ctx, c[0].ID+manifestExt)
}

// countOld returns the number of leading chains whose points are all older than keep. It never counts the newest chain.
// A point's age is the sum of the gaps between later points, so a clock jump distorts only one gap.
func countOld(chains []chain, keep time.Duration) int {
	var later time.Time
	var longestGap, otherGaps time.Duration
	for i, c := range slices.Backward(chains) {
		for _, p := range slices.Backward(c) {
			gap := max(later.Sub(p.Time), 0)
			later = p.Time
			if p.Loss != "" {
				// The gap before a data loss does not count as age, so that the point that can undo the loss is
				// retained.
				later = time.Time{}
			}

			otherGaps += min(gap, longestGap)
			longestGap = max(gap, longestGap)
			byClock := chains[len(chains)-1].last().Time.Sub(p.Time)
			age := min(otherGaps+min(longestGap, maxCountedGap), byClock)
			if age > keep && p.ID == c.last().ID {
				return i + 1
			}
		}
	}
	return 0
}
