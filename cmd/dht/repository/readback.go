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

// A listing reveals missing and truncated objects, but only reading an object back reveals a flipped bit. That may take
// hours, so a Writer verifies in the background, one chain at a time. It remembers how many points of each chain are
// verified, to avoid reading them again. Corruption forces a new full backup (plan.go), and Expire waits until a
// retained chain is verified.

// verifyResult is the result of verifying a chain.
type verifyResult struct {
	verifiedPoints int   // number of verified points, from the start of the chain
	damage         error // the corruption that makes the last point unrestorable, or nil
	err            error // why the last verification could not finish, or nil
}

// isDenied reports whether verification failed because the writer lacks read permission, or the data is archived.
func (v verifyResult) isDenied() bool { return errors.Is(v.err, fs.ErrPermission) }

// readBack is a chain verification that runs in the background.
type readBack struct {
	chain   int
	skipped int // number of leading points that were already verified
	stop    context.CancelFunc
	result  chan verifyResult
}

// verifyChain verifies a chain's points or pieces, skipping c[:known], which were verified earlier.
func (w *Writer) verifyChain(ctx context.Context, c chain, known int) verifyResult {
	c = slices.Clone(c) // verify sets Err
	err := verify(ctx, w.store, c, known, nil)
	switch {
	case errors.Is(err, syscall.EIO): // a bad sector, or a checksum error in the file system
		return verifyResult{damage: err}
	case err != nil:
		return verifyResult{verifiedPoints: known, err: err}
	case c.last().Err != nil:
		return verifyResult{damage: c.last().Err}
	}
	return verifyResult{verifiedPoints: len(c)}
}

// canSkipReadBack reports whether verification can be skipped, because the chain's unread points are all this Writer's own
// uploads, whose checksums the store has checked.
func (w *Writer) canSkipReadBack(c chain) bool {
	return w.TrustsUploads && (c.number() == w.lastOwnChain || w.verifyResultOf(c).verifiedPoints > 0)
}

// startReadBack starts verifying a chain's unverified points, unless another verification is running.
func (w *Writer) startReadBack(ctx context.Context, c chain) {
	known := w.verifyResultOf(c)
	if w.reading != nil || known.verifiedPoints >= len(c) || known.damage != nil || known.isDenied() {
		return
	}

	ctx, stop := context.WithCancel(ctx)
	r := &readBack{chain: c.number(), skipped: known.verifiedPoints, stop: stop, result: make(chan verifyResult, 1)}
	w.reading = r
	go func() {
		defer stop()
		v := w.verifyChain(ctx, c, r.skipped)
		if ctx.Err() == nil {
			w.warnIfVerifyFailed(v, r.chain)
		}
		r.result <- v
	}()
}

// warnIfVerifyFailed reports a failed verification immediately, because the next point may be a day away.
func (w *Writer) warnIfVerifyFailed(v verifyResult, chain int) {
	if v.damage != nil {
		w.warn(fmt.Errorf("the last restore point of %s cannot be restored: %w; check the repository's storage", chainName(chain), v.damage))
	}
	if v.err != nil {
		w.warn(fmt.Errorf("cannot read %s back: %w; verify it with 'dht restore --check'", chainName(chain), v.err))
	}
}

// verifyResultOf returns the latest verification result for a chain, without waiting.
func (w *Writer) verifyResultOf(c chain) verifyResult {
	if w.reading != nil && len(w.reading.result) > 0 {
		w.awaitReadBack(nil)
	}
	return w.verifyResults[c.number()]
}

// awaitReadBack waits for any running verification and records its result. It returns false if timeout fires first.
func (w *Writer) awaitReadBack(timeout <-chan time.Time) bool {
	if w.reading == nil {
		return true
	}

	select {
	case v := <-w.reading.result:
		w.verifyResults[w.reading.chain] = v
		w.reading = nil
		return true
	case <-timeout:
		return false
	}
}

// discardVerifyResult discards a chain's verification result, so that the next result covers all its objects.
func (w *Writer) discardVerifyResult(c chain) {
	isUnderWay := w.reading != nil && w.reading.chain == c.number() && w.reading.skipped == 0
	if !isUnderWay {
		w.stopReadBack()
	}
	delete(w.verifyResults, c.number())
}

// stopReadBack cancels any running verification, and discards its result.
func (w *Writer) stopReadBack() {
	if w.reading != nil {
		w.reading.stop()
		<-w.reading.result
		w.reading = nil
	}
}
