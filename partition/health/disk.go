package health

import "time"

// disk is what a node has measured of its own store.
type disk struct {
	pending int     // writes that were started and are not stored yet
	since   Instant // when the last batch was stored, or when the first pending write was started
	batches latencies
	longest time.Duration // see LongestBatch
	// lastSlowAt is when a batch last took as long as on a slow disk. An idle node measures its disk only every 5 s.
	// Without lastSlowAt, three slow batches after a start would make the node slow for a minute.
	lastSlowAt Instant
	chunkAt    Instant // when a chunk of a transfer was last stored
	worseSince Instant // since when it has been slower than the disks of the others; zero if it is not
}

// Batch describes writes that were stored together.
type Batch struct {
	Writes   int
	Bytes    int  // of their log entries and chunks
	HasChunk bool // of a transfer
}

// largeBatch is the size in bytes from which the time of a batch says more about the data than about the disk.
const largeBatch = 1 << 20

// OnWritesStarted records that writes were handed to the store.
func (m *Monitor) OnWritesStarted(writes int, now Instant) {
	if m.disk.pending == 0 {
		m.disk.since = now
	}
	m.disk.pending += writes
}

// OnStored records that a batch is durable.
func (m *Monitor) OnStored(b Batch, now Instant) {
	d := &m.disk
	if b.HasChunk {
		d.chunkAt, d.worseSince = now, 0
	}
	if took := now.Sub(d.since); d.since >= m.pauses.Resumed() {
		d.longest = max(d.longest, took)
		if b.Bytes < largeBatch {
			m.OnDiskSample(took, now)
		}
	}
	d.pending, d.since = d.pending-b.Writes, now
}

// OnDiskSample records how long the store took for a small batch. Samples during a transfer are ignored, because
// a busy store would make a good disk look slow. But a disk that counts as slow already must be able to prove otherwise:
// no write waits for its node, which may therefore need one transfer after another.
func (m *Monitor) OnDiskSample(took time.Duration, now Instant) {
	d := &m.disk
	isInTransfer := d.chunkAt != 0 && now.Sub(d.chunkAt) <= m.thresholds.SuspectTimeout
	if isInTransfer && m.slow.reason != SlowDisk {
		return
	}
	d.batches.add(took)
	if bucketOf(took) >= minSlowDisk {
		d.lastSlowAt = now
	}
}

// IsDiskStuck reports whether the store has had work for SuspectTimeout and has finished none of it.
func (m *Monitor) IsDiskStuck(now Instant) bool {
	return m.disk.pending > 0 && now.Sub(m.disk.since) > m.thresholds.SuspectTimeout
}

// DiskLatency returns the store's recent latency for a small batch.
func (m *Monitor) DiskLatency() LatencyBucket { return m.disk.batches.median() }

// LongestBatch returns the longest time for a batch of any size. Above SuspectTimeout the store was stuck.
func (m *Monitor) LongestBatch() time.Duration { return m.disk.longest }
