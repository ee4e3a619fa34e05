package repository

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"
)

// A listing shows an object that is missing or truncated, but only reading it shows a flipped bit. That may take hours,
// so a Writer reads in the background, one chain at a time. It remembers how far each chain is whole, and so reads each
// object once. Damage ends the chain (plan.go), and Expire deletes nothing until a chain that stays is known to be whole.

// verdict is what is known of a chain from reading it back.
type verdict struct {
	wholePoints int   // counted from its start
	damage      error // why its last point cannot be restored
	err         error // why the last read has come to no result
}

// isDenied reports whether the store keeps the data from this writer, by its permissions or in an archive.
func (v verdict) isDenied() bool { return errors.Is(v.err, fs.ErrPermission) }

// readBack is a read in the background.
type readBack struct {
	chain   int
	skipped int // points that were known to be whole
	stop    context.CancelFunc
	result  chan verdict
}

// judge reads the points or pieces of a chain, except for the first ones, which are known to be whole.
func (w *Writer) judge(ctx context.Context, c chain, known int) verdict {
	c = slices.Clone(c) // verify sets Err
	err := verify(ctx, w.store, c, known, nil)
	switch {
	case errors.Is(err, syscall.EIO): // a bad sector, or a file system that has checksums of its own
		return verdict{damage: err}
	case err != nil:
		return verdict{wholePoints: known, err: err}
	case c.last().Err != nil:
		return verdict{damage: c.last().Err}
	}
	return verdict{wholePoints: len(c)}
}

// trusts reports whether all that is unread in a chain are this Writer's own uploads, which the store has verified.
func (w *Writer) trusts(c chain) bool {
	return w.TrustsUploads && (c.number() == w.begun || w.verdictOn(c).wholePoints > 0)
}

// startReadBack begins to read what is new in a chain, unless another read is still running.
func (w *Writer) startReadBack(ctx context.Context, c chain) {
	known := w.verdictOn(c)
	if w.reading != nil || known.wholePoints >= len(c) || known.damage != nil || known.isDenied() {
		return
	}

	ctx, stop := context.WithCancel(ctx)
	r := &readBack{chain: c.number(), skipped: known.wholePoints, stop: stop, result: make(chan verdict, 1)}
	w.reading = r
	go func() {
		defer stop()
		v := w.judge(ctx, c, r.skipped)
		if ctx.Err() == nil {
			w.warnOf(v, r.chain)
		}
		r.result <- v
	}()
}

// warnOf reports a bad verdict at once, because the next point may be a day away.
func (w *Writer) warnOf(v verdict, chain int) {
	if v.damage != nil {
		w.warn(fmt.Errorf("the last point of %s cannot be restored, so check the storage: %w", chainName(chain), v.damage))
	}
	if v.err != nil {
		w.warn(fmt.Errorf("cannot read %s back, so verify it with 'dht restore --check': %w", chainName(chain), v.err))
	}
}

// verdictOn returns what is known of a chain by now. It never waits.
func (w *Writer) verdictOn(c chain) verdict {
	if w.reading != nil && len(w.reading.result) > 0 {
		w.awaitReadBack(nil)
	}
	return w.verdicts[c.number()]
}

// awaitReadBack records the verdict of the running read, if there is one. It returns false if the timeout comes first.
func (w *Writer) awaitReadBack(timeout <-chan time.Time) bool {
	if w.reading == nil {
		return true
	}

	select {
	case v := <-w.reading.result:
		w.verdicts[w.reading.chain] = v
		w.reading = nil
		return true
	case <-timeout:
		return false
	}
}

// forgetVerdict makes the next verdict on a chain come from a read of all its objects.
func (w *Writer) forgetVerdict(c chain) {
	isUnderWay := w.reading != nil && w.reading.chain == c.number() && w.reading.skipped == 0
	if !isUnderWay {
		w.stopReadBack()
	}
	delete(w.verdicts, c.number())
}

// stopReadBack ends the running read, if there is one, without a verdict.
func (w *Writer) stopReadBack() {
	if w.reading != nil {
		w.reading.stop()
		<-w.reading.result
		w.reading = nil
	}
}
