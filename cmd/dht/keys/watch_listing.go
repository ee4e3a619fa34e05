package keys

import (
	"context"
	"errors"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// With --since now, the command needs the keys that existed when the watch began, to print their deletes after a reset. A
// listing misses the keys that are deleted before it reaches them, so the command then replays the changes since the watch's
// first checkpoint. If the cluster no longer has those, only the watch itself can still deliver such deletes.

var errMissedDeletes = errors.New("the watch was reset while the command listed the existing keys, so deletes may have been missed. " +
	"Discard the earlier output, and watch again. With -o json, the command needs no listing")

// learnExistingKeys records the keys without printing them. first is the watch's first synced event.
func (w *watchCommand) learnExistingKeys(ctx context.Context, c *client.Client, first *record.Event) error {
	began := timestampOf(first)
	_, err := w.catchUp(ctx, c, "", func(e *record.Event) bool {
		if e.Kind == record.EventPut {
			w.known.addListed(e, began)
		}
		return true
	})
	if err != nil || (w.isOneKey && w.known.has(w.Prefix)) {
		return err
	}

	last, err := w.catchUp(ctx, c, first.ID, func(e *record.Event) bool {
		if e.Kind == record.EventDelete {
			w.known.addDeleted(e)
		}
		return e.Kind != record.EventReset
	})
	if err != nil || last.Kind != record.EventReset {
		return err
	}

	last, err = w.catchUp(ctx, c, "now", func(*record.Event) bool { return true })
	w.gap.until = timestampOf(&last)
	return err
}

// catchUp runs a second watch, without values, until its first synced event or until f returns false. It returns that event.
func (w *watchCommand) catchUp(ctx context.Context, c *client.Client, since string, f func(*record.Event) bool) (last record.Event, err error) {
	w.becomeCurrent() // the main watch has caught up, but cannot report that until the listing is done
	for last, err = range c.Watch(ctx, client.Watching{Prefix: w.Prefix, Since: since, OmitValues: true}) {
		if err == nil && w.isWatched(&last) && (last.Kind == record.EventSynced || !f(&last)) {
			w.becomeCurrent() // leaving the loop skips the client's report
			break
		}
	}
	return last, err
}

// listingGap tracks the time in which a reset would lose deletes, because the changes during the listing could not be replayed.
type listingGap struct {
	// until is the cluster's latest checkpoint after the listing, or 0 if there is no gap. A checkpoint can be several seconds
	// old, so only a later one covers the listing.
	until   partition.Timestamp
	isReset bool // the watch was reset before it reached a later checkpoint
}

// check takes each event of the watch. After a reset within the gap, it returns an error once the differences are printed.
func (g *listingGap) check(e *record.Event) error {
	switch {
	case g.until == 0:
	case e.Kind == record.EventReset:
		g.isReset = true
	case e.Kind == record.EventSynced && g.isReset:
		return errMissedDeletes
	case e.Kind == record.EventSynced && timestampOf(e) > g.until:
		g.until = 0
	}
	return nil
}

// timestampOf returns the time up to which a synced event covers all changes, or 0 if its ID has an unknown form. Versions
// are timestamps of the same clock.
func timestampOf(synced *record.Event) partition.Timestamp {
	checkpoint, _ := partition.ParseCheckpoint(synced.ID)
	return checkpoint.Timestamp
}
