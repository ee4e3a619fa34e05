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
// Only the sender of a transfer paces it. An overloaded receiver acknowledges writes late, which shows in the latency
// of the sender's clients.
type pacer struct {
	latencies [latencyKinds]latencyTracker
	written   atomic.Int64 // bytes of writes at this primary in this interval

	mu       sync.Mutex
	fixed    leakyBucket // Config.BackgroundRate
	adaptive leakyBucket // follows the clients' latency
	charged  int         // bytes in this interval
	rate     float64     // moving average of the bytes charged a second
	credit   int         // bytes that transfers may send in this interval beyond the adaptive rate
}

const (
	paceInterval = 100 * time.Millisecond
	// minBackgroundRate is the lowest adaptive rate, in bytes a second.
	minBackgroundRate = 1 << 20
	// catchUpFactor is how many bytes transfers may send for each byte written, whatever the latency. So a replica that
	// catches up gains on the writes, even if several do at once.
	catchUpFactor = 4
	// latencySlack is a delay too small to count, because timers are no more precise.
	latencySlack = time.Millisecond
	// maxAdaptiveDebt limits the wait after a large value, because the adaptive rate soon changes again.
	maxAdaptiveDebt = time.Second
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
)

// latencyKind separates latencies that are not comparable.
type latencyKind int

const (
	readLatency latencyKind = iota
	writeLatency
	batchLatency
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

// wrote records a write, which earns transfers credit: see catchUpFactor.
func (p *pacer) wrote(bytes int) { p.written.Add(int64(bytes)) }

// wait returns when the work charged so far is paid for, or when ctx is done.
func (p *pacer) wait(ctx context.Context) { p.waitFor(ctx, false) }

// pace waits for the pacer on behalf of a request, for at most half the timeout, so that the caller does not time out.
func (p *pacer) pace(caller rpc.Caller, timeout time.Duration) {
	ctx, cancel := caller.WithTimeout(timeout / 2)
	defer cancel()
	p.wait(ctx)
}

// pacePage waits for the pacer before a page of a snapshot. The request for a large value holds memory for it, on both
// nodes, so it does not wait: the request that has asked for that memory has just done so.
func (p *pacer) pacePage(caller rpc.Caller, maxBytes int, timeout time.Duration) {
	if maxBytes <= rpc.SnapshotPageBytes {
		p.pace(caller, timeout)
	}
}

// stepsPerSecond returns how many steps of a size Config.BackgroundRate pays for in a second, at least 1. A request
// that did far more would leave a debt that pace does not wait for, and that transfers would have to pay.
func (p *pacer) stepsPerSecond(stepBytes int) int {
	return int(min(max(p.fixed.rate/float64(stepBytes), 1), math.MaxInt32))
}

// waitToCatchUp is wait for a transfer, which may also proceed on credit.
func (p *pacer) waitToCatchUp(ctx context.Context) { p.waitFor(ctx, true) }

func (p *pacer) waitFor(ctx context.Context, isCatchUp bool) {
	p.mu.Lock()
	fixed, adaptive := p.fixed.paidAt, p.adaptive.paidAt
	p.mu.Unlock()

	notify.Sleep(ctx, time.Until(fixed))
	for ctx.Err() == nil && time.Until(adaptive) > 0 {
		if isCatchUp && p.hasCredit() {
			return
		}
		notify.Sleep(ctx, min(time.Until(adaptive), paceInterval))
	}
}

func (p *pacer) hasCredit() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.credit > 0
}

// charge records a step of a backup or restore.
func (p *pacer) charge(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.chargeLocked(bytes, bytes)
}

// chargeCatchUp records a step of a transfer.
func (p *pacer) chargeCatchUp(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	free := min(bytes, p.credit)
	p.credit -= free
	p.chargeLocked(bytes, bytes-free)
}

func (p *pacer) chargeLocked(bytes, adaptiveBytes int) {
	now := time.Now()
	p.charged += bytes
	p.fixed.add(bytes, now)
	p.adaptive.add(adaptiveBytes, now)
	latest := now.Add(maxAdaptiveDebt)
	if p.adaptive.paidAt.After(latest) {
		p.adaptive.paidAt = latest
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
	p.credit = catchUpFactor * int(p.written.Swap(0))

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
