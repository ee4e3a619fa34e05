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

// pacer is the admission control for a node's background work: the transfers, backups and sizes that it reads, and
// the restores that it takes in. Work waits before each step, and is charged for its bytes.
//
// Background work runs at full speed until it degrades client latency. The pacer learns the baseline latency while
// there is next to no background work. In each interval in which requests take over twice as long, allowing for
// jitter, it cuts the rate by a third. In any other interval it raises the rate by an eighth. If even
// minBackgroundRate does not help, the cause is elsewhere: that latency becomes the baseline, and the rate rises again.
//
// Transfers and the increments of backups grow with each write, so below the rate of writes they would never catch up.
// Writes therefore earn each of the two a credit beyond the adaptive rate. Increments also have a right to half of the
// rate in bytes, or each of their many small steps would wait for large ones of other work.
//
// Only the sender of a transfer paces it. An overloaded receiver acknowledges writes late, which shows in the latency
// of the sender's clients.
type pacer struct {
	latencies [latencyKinds]latencyTracker
	written   atomic.Int64 // bytes of writes at this primary in this interval

	mu          sync.Mutex
	fixed       leakyBucket    // Config.BackgroundRate
	adaptive    leakyBucket    // follows the clients' latency
	fairShare   leakyBucket    // of increments alone, at half the rate
	charged     int            // bytes in this interval
	rate        float64        // moving average of the bytes charged a second
	meanWritten float64        // moving average of written
	credit      [workKinds]int // bytes in this interval beyond the adaptive rate
}

const (
	paceInterval = 100 * time.Millisecond
	// minBackgroundRate is the lowest adaptive rate, in bytes a second.
	minBackgroundRate = 1 << 20
	// catchUpFactor is the credit for each byte written. So a replica or a backup gains on the writes, even if several
	// catch up at once.
	catchUpFactor = 4
	// latencySlack is a delay too small to count, because timers are no more precise.
	latencySlack = time.Millisecond
	// maxAdaptiveDebt limits the wait after a large value, because the adaptive rate soon changes again.
	maxAdaptiveDebt = time.Second
	// maxSharedDebt is the debt up to which increments get their share. Beyond it pace stops waiting, so other work would
	// not make up for them, and the cap would be exceeded.
	maxSharedDebt = DefaultTimeout / 2
)

// The constants of the control loop, which the comment on pacer describes.
const (
	degradedFactor  = 2     // latency above this multiple of the usual one is degraded
	slowDownDivisor = 1.5   // cuts the rate by a third
	speedUpFactor   = 1.125 // raises it by an eighth

	// Below idleRate there is next to no background work. An adaptive rate above recoveredRate is then lifted.
	idleRate      = minBackgroundRate / 2
	recoveredRate = 2 * minBackgroundRate

	// The moving averages span about this many intervals.
	rateSmoothing    = 4
	latencySmoothing = 8
	writeSmoothing   = 16 // a burst of writes earns more credit than one interval can use
)

// workKind separates work that the pacer treats differently.
type workKind int

const (
	bulkWork workKind = iota
	transferWork
	incrementWork
	workKinds
)

// latencyKind separates latencies that are not comparable.
type latencyKind int

const (
	readLatency latencyKind = iota
	writeLatency
	batchLatency       // also of transactions that read without locks, which wait for no fsync
	transactionLatency // also of writes with an idempotency key
	stepLatency        // of one round of a transaction that another node coordinates
	// schedulerLatency is how late the pacer's own timer fires. A request waits as long for a processor before it can
	// be timed here.
	schedulerLatency
	latencyKinds

	// untimed is a request whose duration says nothing about the load: it waits for an event, follows its client's
	// speed, grows with the data that it covers, or is background work itself.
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

// observeRequest is observe for a request that has just ended. It skips failures and large values, whose latency says
// nothing about the load.
func (p *pacer) observeRequest(kind latencyKind, start time.Time, valueBytes int, err error) {
	if kind != untimed && err == nil && valueBytes <= rpc.MaxBatchedValue {
		p.observe(kind, time.Since(start))
	}
}

// wrote records a write, which earns credit: see catchUpFactor.
func (p *pacer) wrote(bytes int) { p.written.Add(int64(bytes)) }

// pace waits for the pacer on behalf of a request, for at most half the timeout, so that the caller does not time out.
func (p *pacer) pace(caller rpc.Caller, timeout time.Duration, kind workKind) {
	ctx, cancel := caller.WithTimeout(timeout / 2)
	defer cancel()
	p.wait(ctx, kind)
}

// pacePage is pace for a page of a snapshot. The request for a large value holds memory for it, on both nodes, so it
// does not wait: the request that has asked for that memory has just done so.
func (p *pacer) pacePage(caller rpc.Caller, maxBytes int, timeout time.Duration, kind workKind) {
	if maxBytes <= rpc.SnapshotPageBytes {
		p.pace(caller, timeout, kind)
	}
}

// stepsPerSecond returns how many steps of a size Config.BackgroundRate pays for in a second, at least 1. A request
// that did far more would leave a debt that pace does not wait for, and that transfers would have to pay.
func (p *pacer) stepsPerSecond(stepBytes int) int {
	return int(min(max(p.fixed.rate/float64(stepBytes), 1), math.MaxInt32))
}

// wait returns when the work charged so far is paid for, or when ctx is done.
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

// charge records a step.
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
		p.fairShare.limitDebt(now.Add(debt)) // using a half that nobody else wanted leaves no debt
	}
}

// run adjusts the rate until ctx is done.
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

// adjust ends an interval. late is how long after its end adjust was called.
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

// latencyTracker follows the latency of one kind of request.
type latencyTracker struct {
	sum, count atomic.Int64  // of this interval
	baseline   time.Duration // moving average of the intervals without background work; guarded by pacer.mu
	jitter     time.Duration // their mean deviation from the baseline, like TCP's RTTVAR
}

// endInterval reports whether latency was degraded in this interval. With learn, it also updates the baseline. It uses
// the mean, which is cheap to keep, and which a few long delays raise as much as many short ones.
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
	paidAt time.Time // when the debt is paid
}

func (b *leakyBucket) add(bytes int, now time.Time) {
	const burst = 20 * time.Millisecond // so that the time of a step and late timers do not lower the rate
	earliest := now.Add(-burst)
	if b.paidAt.Before(earliest) {
		b.paidAt = earliest
	}
	b.paidAt = b.paidAt.Add(time.Duration(float64(bytes) / b.rate * float64(time.Second)))
}

// limitDebt forgives what would be paid after a time.
func (b *leakyBucket) limitDebt(latest time.Time) {
	if b.paidAt.After(latest) {
		b.paidAt = latest
	}
}
