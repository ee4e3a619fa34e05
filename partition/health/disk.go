package health

import (
	"cmp"
	"time"
)

// disk is what a node has measured of its own store.
type disk struct {
	pending     int           // writes that were started and are not stored yet
	since       Instant       // when the store last made progress, or when the first pending write was started
	batchAt     Instant       // when the current batch was started
	queuedSince Instant       // since when writes wait to be started, and none is pending; zero if none do
	oldestRead  time.Duration // see Reads.Oldest
	hungSync    time.Duration // see OnHungSync
	stuckAt     Instant       // when IsDiskStuck last held
	stalledAt   Instant       // when the store last kept anything waiting for half of SuspectTimeout
	longest     time.Duration // see LongestBatch

	round        diskRound
	delays       delays
	outlierSince Instant // zero unless delays.isOutlier
}

// diskRound is what the store has done in the current round.
type diskRound struct {
	batches waits
	reads   waits
}

// Batch describes writes that were stored together.
type Batch struct {
	Writes int
	Bytes  int // of their log entries and chunks
}

// Reads describes the store's reads from its files since the last report.
type Reads struct {
	Count  int           // that have finished
	Took   time.Duration // in total
	Oldest time.Duration // for how long the oldest unfinished one has been running
}

// minDiskRate is the throughput that a store is allowed time for, in bytes per second. A node that is being rebuilt, or
// holds a hot key with large values, takes longer than the others because it does more.
const minDiskRate = 50 << 20

// OnWritesQueued records that writes wait to be started. The store may hang in other work, such as a probe.
func (m *Monitor) OnWritesQueued(now Instant) {
	if m.disk.pending == 0 && m.disk.queuedSince == 0 {
		m.disk.queuedSince = now
	}
}

// OnWritesStarted records that writes were handed to the store.
func (m *Monitor) OnWritesStarted(writes int, now Instant) {
	d := &m.disk
	if d.pending == 0 {
		d.since = now
		d.batchAt = now
	}
	d.pending += writes
	d.queuedSince = 0
}

// OnStored records that a batch is durable.
func (m *Monitor) OnStored(b Batch, now Instant) {
	d := &m.disk
	if d.batchAt >= m.pauses.Resumed() {
		d.longest = max(d.longest, now.Sub(d.batchAt))
	}
	if d.since >= m.pauses.Resumed() {
		allowance := time.Duration(b.Bytes) * time.Second / minDiskRate
		d.round.batches.add(now.Sub(d.since) - allowance)
	}

	d.pending -= b.Writes
	d.since = now
	d.batchAt = now
}

// OnDiskSample records how long the store took for a probe. A pause of the process is not the disk's time.
func (m *Monitor) OnDiskSample(took time.Duration, now Instant) {
	if now.Add(-took) >= m.pauses.Resumed() {
		m.disk.round.batches.add(took)
	}
}

// OnBackpressure records that the store holds writes back while it works off earlier ones. That wait is due to load.
func (m *Monitor) OnBackpressure(now Instant) {
	m.disk.since = now
	m.disk.queuedSince = 0
}

// OnReads records the store's reads.
func (m *Monitor) OnReads(r Reads) {
	m.disk.round.reads.count += r.Count
	m.disk.round.reads.total += r.Took
	m.disk.oldestRead = r.Oldest
}

// diskStall returns for how long the store has kept a write or a read waiting without progress.
func (m *Monitor) diskStall(now Instant) time.Duration {
	d := &m.disk
	switch {
	case d.pending > 0:
		return max(d.oldestRead, m.awakeSince(d.since, now))
	case d.queuedSince != 0:
		return max(d.oldestRead, m.awakeSince(d.queuedSince, now))
	}
	return d.oldestRead
}

// longestStall is diskStall, but includes the fsyncs that no request waits for.
func (m *Monitor) longestStall(now Instant) time.Duration {
	return max(m.diskStall(now), m.disk.hungSync)
}

// endDiskRound records how long the store has delayed requests in this round.
func (m *Monitor) endDiskRound(quickestTrip time.Duration, now Instant) {
	round := m.disk.round
	m.disk.round = diskRound{}

	length := m.thresholds.ProbeInterval
	delay := max(round.batches.mean(), round.batches.residual(length), round.reads.mean())
	if delay > 0 && m.cpu.explainsStrikes() { // a batch has waited for a processor about as long as every response has
		delay = max(delay-quickestTrip, 1)
	}
	if m.longestStall(now) >= length { // a store that finishes nothing must not look as if it had recovered
		delay = max(delay, length)
	}
	m.disk.delays.endRound(delay)
}

// judgeDisk compares the store with those of the peers.
func (m *Monitor) judgeDisk(now Instant) {
	d := &m.disk
	if m.longestStall(now) > m.thresholds.SuspectTimeout/2 {
		d.stalledAt = now
	}
	if m.IsDiskStuck(now) {
		d.stuckAt = now
	}

	d.delays.judge(diskFloor, func() (others []time.Duration) {
		for _, p := range m.peers {
			if p.isReporting(now) && p.report.Disk != 0 {
				others = append(others, p.report.Disk.typical())
			}
		}
		return others
	})

	switch {
	case !d.delays.isOutlier:
		d.outlierSince = 0
	case d.outlierSince == 0:
		d.outlierSince = now
	}
}

// hasSlowDisk reports whether the store is an outlier. The peers' rounds end at other times than this node's. So it
// gives them one more to report that their disks have become slow, too.
func (m *Monitor) hasSlowDisk(now Instant) bool {
	return m.disk.outlierSince != 0 && now.Sub(m.disk.outlierSince) > m.thresholds.ProbeInterval
}

// DiskLatency returns the store's usual delay, or that of its only round so far.
func (m *Monitor) DiskLatency() LatencyBucket {
	return bucketOf(cmp.Or(m.disk.delays.usual(), m.disk.delays.worst(1)))
}

// SlowestDisk returns about the usual delay of the slowest store among this node and the peers that it hears.
func (m *Monitor) SlowestDisk(now Instant) time.Duration {
	slowest := m.DiskLatency()
	for _, p := range m.peers {
		if p.isReporting(now) {
			slowest = max(slowest, p.report.Disk)
		}
	}
	return slowest.typical()
}

// DiskDelay returns the store's delay in its median round; zero if it is not known yet.
func (m *Monitor) DiskDelay() time.Duration { return m.disk.delays.median() }

// LongestBatch returns the longest time for a batch of any size.
func (m *Monitor) LongestBatch() time.Duration { return m.disk.longest }
