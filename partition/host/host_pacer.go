package host

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/partition/rpc"
)

// pacer throttles a node's background work, such as transfers, backups, restores and size listings. The work waits
// before each step, and is then charged for the step's bytes.
//
// Background work runs at full speed until it degrades client latency. The pacer learns the baseline latency while
// there is almost no background work. In each interval in which requests take over twice the baseline, allowing for
// jitter, it cuts the rate by a third. In any other interval it raises the rate by an eighth. If latency stays high at
// minBackgroundRate, background work is not the cause: that latency becomes the baseline, and the rate rises again.
//
// Transfers and incremental backups grow with every client write, so they would never catch up if throttled below the
// write rate. Client writes therefore earn both kinds of work a credit on top of the adaptive rate. Incremental backups
// are also guaranteed half of the byte rate; otherwise each of their many small steps would wait behind other work's
// large steps.
//
// Only the sender of a transfer throttles it. An overloaded receiver acknowledges writes late, which raises the latency
// of the sender's clients.
type pacer struct {
	latencies [latencyKinds]latencyTracker
	written   atomic.Int64 // bytes written through this primary in the current interval

	mu          sync.Mutex
	fixed       leakyBucket    // enforces Config.BackgroundRate
	adaptive    leakyBucket    // follows the clients' latency
	fairShare   leakyBucket    // the half of the rate that is guaranteed to incremental backups
	charged     int            // bytes charged in the current interval
	rate        float64        // moving average of the bytes charged a second
	meanWritten float64        // moving average of written
	credit      [workKinds]int // bytes left in this interval that are exempt from the adaptive rate
}

const (
	paceInterval = 100 * time.Millisecond
	// minBackgroundRate is the lowest adaptive rate, in bytes a second.
	minBackgroundRate = 1 << 20
	// catchUpFactor is the credit, in bytes, that each byte written by clients earns. It lets replicas and backups
	// catch up with the writes, even if several do so at once.
	catchUpFactor = 4
	// latencySlack is a latency increase that is ignored, because it is within the precision of timers.
	latencySlack = time.Millisecond
	// maxAdaptiveDebt limits the wait after a large value, because the adaptive rate soon changes again.
	maxAdaptiveDebt = time.Second
	// Incremental backups get their guaranteed share of the rate by making other work wait longer. However, a request
	// waits for at most half of Config.Timeout, so an unlimited debt would exceed Config.BackgroundRate. The guarantee
	// is therefore suspended while the debt against that rate is maxSharedDebt or more.
	maxSharedDebt = DefaultTimeout / 2
)

// The constants of the control loop, which the comment on pacer describes.
const (
	degradedFactor  = 2     // latency above this multiple of the baseline is degraded
	slowDownDivisor = 1.5   // cuts the rate by a third
	speedUpFactor   = 1.125 // raises the rate by an eighth

	// Below idleRate, background work counts as idle. The adaptive limit is then removed once it has risen above
	// recoveredRate.
	idleRate      = minBackgroundRate / 2
	recoveredRate = 2 * minBackgroundRate

	// The moving averages span about this many intervals.
	rateSmoothing    = 4
	latencySmoothing = 8
	writeSmoothing   = 16 // longer, to spread the credit from a burst of writes over several intervals
)

type workKind int

const (
	bulkWork workKind = iota
	transferWork
	incrementWork
	workKinds
)

// latencyKind groups requests with comparable latencies. Each kind has its own baseline.
type latencyKind int

const (
	readLatency latencyKind = iota
	writeLatency
	batchLatency       // includes optimistic reads, which wait for no fsync
	transactionLatency // includes writes with an idempotency key
	stepLatency        // one round of a transaction that another node coordinates
	// schedulerLatency is how late the pacer's own timer fires. It estimates how long requests wait for a processor
	// before their timing starts.
	schedulerLatency
	latencyKinds

	// untimed marks requests whose duration does not reflect the load: they wait for an event, depend on the client's
	// speed or the amount of data, or are background work themselves.
	untimed latencyKind = -1
)

// newPacer returns a pacer with a cap in bytes a second; 0: none.
func newPacer(maxRate int) *pacer {
	p := &pacer{fixed: leakyBucket{rate: math.Inf(1)}, adaptive: leakyBucket{rate: math.Inf(1)}}
	if maxRate > 0 {
		p.fixed.rate = float64(maxRate)
	}
	return p
}

// observe records the latency of a successful client request.
func (p *pacer) observe(kind latencyKind, took time.Duration) {
	p.latencies[kind].sum.Add(int64(took))
	p.latencies[kind].count.Add(1)
}

// observeRequest records the latency of a request that has just ended. It skips failures and large values, whose
// latency says nothing about the load.
func (p *pacer) observeRequest(kind latencyKind, start time.Time, valueBytes int, err error) {
	if kind != untimed && err == nil && valueBytes <= rpc.MaxBatchedValue {
		p.observe(kind, time.Since(start))
	}
}

// wrote records a write at this primary, which earns credit for transfers and incremental backups.
func (p *pacer) wrote(bytes int) { p.written.Add(int64(bytes)) }

// pace waits for the pacer on behalf of a request, for at most half the timeout, so that the caller does not time out.
func (p *pacer) pace(caller rpc.Caller, timeout time.Duration, kind workKind) {
	ctx, cancel := caller.WithTimeout(timeout / 2)
	defer cancel()
	p.wait(ctx, kind)
}

// pacePage waits for the pacer before a page of a snapshot is read. A request for a single large value does not wait,
// because it holds reserved memory on both nodes. The preceding request, which discovered the value's size, has already
// waited.
func (p *pacer) pacePage(caller rpc.Caller, maxBytes int, timeout time.Duration, kind workKind) {
	if maxBytes <= rpc.SnapshotPageBytes {
		p.pace(caller, timeout, kind)
	}
}

// stepsPerSecond returns how many steps of stepBytes fit in one second of Config.BackgroundRate, at least 1. A request
// should do no more steps than that. Requests wait for the pacer only for a limited time, so much larger ones would
// outrun the rate, and transfers would have to wait for the excess.
func (p *pacer) stepsPerSecond(stepBytes int) int {
	return int(min(max(p.fixed.rate/float64(stepBytes), 1), math.MaxInt32))
}

// wait blocks until the work charged so far is within the rate limits, or until ctx is done.
func (p *pacer) wait(ctx context.Context, kind workKind) {
	p.mu.Lock()
	fixed, adaptive := p.fixed, p.adaptive
	if kind == incrementWork && time.Until(fixed.paidAt) < maxSharedDebt {
		fixed.limitDebt(p.fairShare.paidAt)
		adaptive.limitDebt(p.fairShare.paidAt)
	}
	p.mu.Unlock()

	notify.Sleep(ctx, time.Until(fixed.paidAt))
	for ctx.Err() == nil && time.Until(adaptive.paidAt) > 0 {
		if p.hasCredit(kind) {
			return
		}
		notify.Sleep(ctx, min(time.Until(adaptive.paidAt), paceInterval))
	}
}

func (p *pacer) hasCredit(kind workKind) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.credit[kind] > 0
}

// charge counts the bytes of one step of background work against the rate limits.
func (p *pacer) charge(bytes int, kind workKind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	free := min(bytes, p.credit[kind])
	p.credit[kind] -= free

	now := time.Now()
	p.charged += bytes
	p.fixed.add(bytes, now)
	p.adaptive.add(bytes-free, now)
	p.adaptive.limitDebt(now.Add(maxAdaptiveDebt))

	if kind == incrementWork {
		p.fairShare.rate = min(p.fixed.rate, p.adaptive.rate) / 2
		p.fairShare.add(bytes, now)
		debt := max(p.fixed.paidAt.Sub(now), p.adaptive.paidAt.Sub(now))
		p.fairShare.limitDebt(now.Add(debt)) // exceeding the share is free while no other work competes
	}
}

func (p *pacer) run(ctx context.Context) {
	ticker := time.NewTicker(paceInterval)
	defer ticker.Stop()
	for {
		select {
		case due := <-ticker.C:
			p.adjust(time.Since(due))
		case <-ctx.Done():
			return
		}
	}
}

// adjust updates the adaptive rate and the credits at the end of an interval. late is how late the interval's timer
// fired.
func (p *pacer) adjust(late time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate += (float64(p.charged)/paceInterval.Seconds() - p.rate) / rateSmoothing
	p.charged = 0

	p.meanWritten += (float64(p.written.Swap(0)) - p.meanWritten) / writeSmoothing
	earned := catchUpFactor * int(p.meanWritten)
	p.credit = [workKinds]int{transferWork: earned, incrementWork: earned}

	hasClients := false
	for kind := range schedulerLatency {
		hasClients = hasClients || p.latencies[kind].count.Load() > 0
	}
	if hasClients {
		p.observe(schedulerLatency, late)
	}

	isIdle := p.rate < idleRate
	degraded := false
	learn := isIdle || p.adaptive.rate <= minBackgroundRate
	for kind := range p.latencies {
		if p.latencies[kind].endInterval(learn) {
			degraded = true
		}
	}

	switch {
	case isIdle && p.adaptive.rate > recoveredRate:
		p.adaptive.rate = math.Inf(1)
	case degraded && !isIdle:
		p.adaptive.rate = max(min(p.adaptive.rate, p.rate)/slowDownDivisor, minBackgroundRate)
	default:
		p.adaptive.rate *= speedUpFactor
	}
}

type latencyTracker struct {
	sum, count atomic.Int64  // total latency and number of requests in the current interval
	baseline   time.Duration // moving average of the intervals without background work; guarded by pacer.mu
	jitter     time.Duration // mean deviation from the baseline, like TCP's RTTVAR
}

// endInterval reports whether latency was degraded in this interval. If learn is set, it also updates the baseline. It
// uses the mean latency, which is cheap to compute and reflects a few long delays as well as many short ones.
func (l *latencyTracker) endInterval(learn bool) (degraded bool) {
	count := l.count.Swap(0)
	if count == 0 {
		return false
	}

	mean := time.Duration(l.sum.Swap(0) / count)
	degraded = mean > degradedFactor*(l.baseline+l.jitter)+latencySlack
	if learn {
		l.jitter += ((mean - l.baseline).Abs() - l.jitter) / latencySmoothing
		l.baseline += (mean - l.baseline) / latencySmoothing
	}
	return degraded
}

// leakyBucket limits a rate. It may go into debt, because a step's bytes are known only after the step.
type leakyBucket struct {
	rate   float64   // bytes a second; infinite: no limit
	paidAt time.Time // when the bytes added so far will have drained at that rate
}

func (b *leakyBucket) add(bytes int, now time.Time) {
	const burst = 20 * time.Millisecond // keeps a step's own duration and late timers from lowering the rate
	earliest := now.Add(-burst)
	if b.paidAt.Before(earliest) {
		b.paidAt = earliest
	}
	b.paidAt = b.paidAt.Add(time.Duration(float64(bytes) / b.rate * float64(time.Second)))
}

// limitDebt forgives any debt that would remain after the given time.
func (b *leakyBucket) limitDebt(latest time.Time) {
	if b.paidAt.After(latest) {
		b.paidAt = latest
	}
}
