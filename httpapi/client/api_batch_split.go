package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record"
)

// The node that receives a batch forwards most of its keys, which takes a second round trip. So the Client splits a short
// batch of gets, and sends each part straight to its primary. That costs the Client more CPU, so it splits only while it
// is nearly idle.
//
// The parts' results are used only if every get has succeeded. Otherwise the batch is sent whole, so errors, retries and
// failover do not depend on the split. To waste few requests, a batch is split only after a streak of batches that would
// have gained: their results were small, prompt and successful.

const (
	// maxSplitParts limits the requests for one batch. More would cost about as much time as the saved round trip.
	maxSplitParts = 6
	// maxIdleCalls is how many batches, and how many other calls per node, a nearly idle Client may have in flight.
	maxIdleCalls = 2
	// minSplitStreak is how many suitable batches in a row must precede a split.
	minSplitStreak = 8
	// splitHedgeDelay is how long the parts may take before the whole batch is sent as well.
	splitHedgeDelay = 5 * farRoundTrip
)

// batchHistory decides whether a Client's batches are worth splitting.
type batchHistory struct {
	inFlight atomic.Int32
	streak   atomic.Int64 // suitable batches since the last unsuitable one
}

// observe counts a batch towards the streak, and ends the streak if the batch's results turn out to be unsuitable.
func (h *batchHistory) observe(batch *batchRequest) (streak int64) {
	start, size, yield := time.Now(), 0, batch.yield
	batch.yield = func(a record.Answer, err error) bool {
		isLate := size == 0 && time.Since(start) >= splitHedgeDelay // later results also wait for the caller
		size += len(a.Key) + len(a.Value)
		if err != nil || !isGetResult(a) || isLate || size > frame.MaxBody {
			h.streak.Store(0)
		}
		return yield(a, err)
	}
	return h.streak.Add(1) - 1
}

func isGetResult(a record.Answer) bool { return a.Line == 0 && (a.Status/100 == 2 || a.Missing) }

// batchPart is one primary's share of a batch.
type batchPart struct {
	batchRequest
	node      *node
	positions []int // the index in the whole batch of each key that has no result yet
	hasEnded  atomic.Bool
}

// sendSplitOrWhole is like sendWhole, but splits the request if that is likely to be faster.
func (s session) sendSplitOrWhole(ctx context.Context, batch *batchRequest) error {
	history := &s.cluster.batches
	inFlight := history.inFlight.Add(1)
	defer history.inFlight.Add(-1)

	switch {
	case !batch.isFewGets || !s.failsOver():
	case s.disableMux || httptrace.ContextClientTrace(ctx) != nil: // the caller expects one HTTP request
	case inFlight > maxIdleCalls:
		history.streak.Store(0)
	case history.observe(batch) >= minSplitStreak:
		s.countForwarded() // a batch's response names no primary, so the routes must come from the partition map
		if parts := s.split(batch); parts != nil {
			return s.sendParts(ctx, batch, parts)
		}
	}
	return s.sendWhole(ctx, batch)
}

// split divides a batch by primary. It returns nil unless the primaries are few, healthy, near and nearly idle.
func (s session) split(batch *batchRequest) (parts []*batchPart) {
	rest := batch.body
	for position, key := range batch.keys {
		// With a hedge, the second get of a key could return an older value than the first.
		isRepeated := slices.Contains(batch.keys[:position], key)
		n := s.routeTo(key)
		if n == nil || isRepeated {
			return nil
		}

		i := slices.IndexFunc(parts, func(p *batchPart) bool { return p.node == n })
		if i < 0 {
			if len(parts) == maxSplitParts || !n.isNear() || n.hotKeys.inFlight() > maxIdleCalls {
				return nil
			}
			i = len(parts)
			parts = append(parts, &batchPart{call: batch.call, node: n})
			parts[i].body = nil
		}

		part, lineEnd := parts[i], bytes.IndexByte(rest, '\n')+1
		part.body = append(part.body, rest[:lineEnd]...)
		part.keys = append(part.keys, key)
		part.positions = append(part.positions, position)
		rest = rest[lineEnd:]
	}
	return parts
}

// sendParts sends the parts, and yields the batch's results. If a part fails or is late, it also sends the whole batch.
func (s session) sendParts(ctx context.Context, batch *batchRequest, parts []*batchPart) error {
	s.cluster.rebalanceIfDue(s.targetCluster())
	delay := min(splitHedgeDelay, effectiveTimeout(ctx, noTimeout)/maxParallelAttempts)
	ctx, finish := context.WithCancelCause(ctx)
	defer finish(errAnswered)

	results := make([]record.Answer, len(batch.keys))
	failed := make(chan struct{}, len(parts))
	var succeeded atomic.Int32
	isComplete := func() bool { return int(succeeded.Load()) == len(parts) }
	for _, part := range parts {
		go func() {
			if s.readPart(ctx, part, results) != nil {
				failed <- struct{}{}
			} else if succeeded.Add(1); isComplete() {
				finish(errAnswered)
			}
		}()
	}

	select {
	case <-ctx.Done():
	case <-failed:
	case <-time.After(delay):
		for _, part := range parts {
			if !part.hasEnded.Load() {
				part.node.suspect() // send the whole batch elsewhere
			}
		}
	}

	if !isComplete() {
		s.cluster.batches.streak.Store(0)
		if err := s.sendWhole(ctx, batch); !isComplete() || errors.Is(err, errCallerStopped) {
			return err
		}
	}
	for _, a := range results[len(results)-len(batch.keys):] {
		if !batch.yield(a, nil) {
			return errCallerStopped
		}
	}
	return nil
}

// readPart makes one attempt to read a part's keys into results.
func (s session) readPart(ctx context.Context, part *batchPart, results []record.Answer) error {
	defer part.hasEnded.Store(true)
	part.yield = func(a record.Answer, _ error) bool {
		results[part.positions[0]] = a
		part.positions = part.positions[1:]
		return isGetResult(a)
	}

	return s.at(part.node).newRetrier(&part.call).run(ctx, func(_ context.Context, a *attempt) error {
		a.asksForMux = true // several HTTP requests would use up much of the gain
		resp, err := a.send()
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if _, isWhole := resp.Body.(*muxResponse); isWhole {
			return part.yieldResults(resp.Body)
		}
		return part.yieldResults(io.LimitReader(resp.Body, largeBody)) // large values must be streamed to the caller
	})
}
