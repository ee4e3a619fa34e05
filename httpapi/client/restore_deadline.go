package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

// When a restore abandons a batch, the batch may survive in a frozen node or in the network, and arrive at any later
// time. It would then bring back keys that were deleted after the restore. So each attempt to write carries a deadline on
// the cluster's clock, after which the primaries reject it. A batch that has expired is retried like any other.
//
// If an attempt had an unknown outcome, the restore ends only once the cluster's clock has passed that attempt's
// deadline. Behind a proxy that blocks the clock's path there are no deadlines, so the restore then ends with ErrUnknown.

const (
	// minBatchLifetime is the shortest time from the start of an attempt to its deadline.
	minBatchLifetime = 10 * time.Second
	// probeBytes limits a restore's first batches, which measure the link. Full batches from all workers could take longer
	// than minBatchLifetime, and would all have to be sent again.
	probeBytes = 16 << 10
	// maxReadingAge is how long a reading of the cluster's clock is extrapolated with the local clock.
	maxReadingAge = 10 * time.Second
	// clockMargin is how far a primary's clock may be behind that of the node whose clock the restore reads.
	clockMargin = time.Second
)

// batchDeadlines chooses the deadlines of one restore, and remembers the attempts that may still take effect. It is safe
// for concurrent use.
type batchDeadlines struct {
	mu      sync.Mutex
	reading partition.Time // the cluster's time at readAt; 0 if the clock cannot be read
	readAt  time.Time
	slowest time.Duration // the longest attempt in which every write had a known outcome
	largest int           // the most bytes in such an attempt; 0 before the first

	// The remaining fields describe the attempts with an unknown outcome.
	latest     partition.Time  // their latest deadline; 0 if there is none
	stream     *retrier        // the stream of one of them, which has since found a working node
	noDeadline map[string]bool // the addresses of the nodes that got such an attempt without a deadline
}

type deadlinesKey struct{}

// withDeadlines returns the context for one restore.
func withDeadlines(ctx context.Context) (context.Context, *batchDeadlines) {
	d := &batchDeadlines{noDeadline: make(map[string]bool)}
	return context.WithValue(ctx, deadlinesKey{}, d), d
}

func deadlinesOf(ctx context.Context) *batchDeadlines {
	return ctx.Value(deadlinesKey{}).(*batchDeadlines)
}

// next returns the deadline for an attempt that starts now, or 0 if the clock cannot be read. A retry always reads
// the clock, because a jump of the clock may have made the previous attempt expire.
//
// The deadline allows twice as much time as the slowest attempt took, so that a batch on a slow link or a throttled
// node does not expire every time. An attempt that is larger than all completed ones gets more, in proportion.
func (d *batchDeadlines) next(a *batchAttempt) (partition.Time, error) {
	d.mu.Lock()
	reading, readAt := d.reading, d.readAt
	d.mu.Unlock()

	if a.isRetry || time.Since(readAt) > maxReadingAge {
		var err error
		if reading, err = a.node.readClock(a.ctx); err != nil && !isRejection(err) { // a proxy may block the path
			return 0, err
		}
		readAt = time.Now()
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.reading, d.readAt = reading, readAt
	if reading == 0 {
		return 0, nil
	}

	growth := min(max(a.bytes/max(d.largest, probeBytes), 1), restoreBatchBytes/probeBytes)
	return reading.After(time.Since(readAt) + max(minBatchLifetime, 2*d.slowest*time.Duration(growth))), nil
}

// batchLength returns how many of the writes to send next. After a slow attempt, batches grow only by doubling. A sudden
// full batch would get a deadline many minutes away, and the restore would have to wait that long if it abandoned the batch.
func (d *batchDeadlines) batchLength(writes []record.Operation) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	limit := int64(probeBytes)
	if d.largest > 0 {
		growth := max(2, minBatchLifetime/max(2*d.slowest, time.Millisecond))
		limit = int64(max(d.largest, probeBytes)) * int64(growth)
	}

	bytes := 0
	for n := range writes {
		if int64(bytes) >= limit {
			return n
		}
		bytes += len(writes[n].Key) + len(writes[n].Value)
	}
	return len(writes)
}

// readClock returns the cluster's time.
func (s session) readClock(ctx context.Context) (partition.Time, error) {
	clock, err := readJSON[struct {
		Microseconds partition.Time `json:"microseconds"`
	}](ctx, s, call{path: "/dht/clock"})
	return clock.Microseconds, err
}

// completed records an attempt after which none of its writes can take effect.
func (d *batchDeadlines) completed(a *batchAttempt) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slowest = max(d.slowest, time.Since(a.start))
	d.largest = max(d.largest, a.bytes)
}

// abandoned records an attempt whose writes may still take effect.
func (d *batchDeadlines) abandoned(a *batchAttempt, stream *retrier) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latest = max(d.latest, a.deadline)
	d.stream = stream
	if a.deadline == 0 {
		d.noDeadline[a.node.node.address] = true
	}
}

// awaitAbandoned returns nil once no abandoned attempt can take effect any more. All batches must have ended.
func (d *batchDeadlines) awaitAbandoned(ctx context.Context) error {
	if len(d.noDeadline) > 0 {
		addresses := strings.Join(slices.Sorted(maps.Keys(d.noDeadline)), ", ")
		return &Error{Request: "POST /db", Unknown: true, Err: fmt.Errorf("%w: restart the node at %s before you start the clients",
			private.ErrLateWrites, addresses)}
	}

	for end := d.latest.After(clockMargin); d.latest != 0; {
		var now partition.Time
		err := d.stream.run(ctx, func(ctx context.Context, node *attempt) (err error) {
			ctx, idle := withIdleTimeout(ctx, idleTimeout)
			defer idle.stop()
			now, err = node.readClock(ctx)
			return err
		})
		if err != nil {
			return withUnknownWrites(err)
		}
		if now >= end {
			break
		}

		d.stream.recordProgress(ctx)
		notify.Sleep(ctx, min(now.Until(end), maxReadingAge)) // if ctx is done, the next reading reports that
	}
	return nil
}
