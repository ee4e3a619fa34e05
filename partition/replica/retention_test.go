package replica

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

// A log keeps the newest 256 records, and everything of the last 2 s.
func TestRetentionKeepsRecentRecords(t *testing.T) {
	f := filler{T: t, n: newSuccessorPrimary()}
	if upto := f.write(1000, start); upto != 0 {
		t.Errorf("at first: cut up to %d, want all kept", upto)
	}
	f.write(1, start.Add(f.n.cfg.LogRetention))
	if upto := f.write(1, start.Add(2*f.n.cfg.LogRetention)); upto != 1402-256 {
		t.Errorf("4 s later: cut up to %d, want %d", upto, 1402-256)
	}
}

// After a burst of writes a log shrinks without another write, but not while retries may still arrive.
func TestRetentionTrimsAnIdleLog(t *testing.T) {
	f := filler{T: t, n: newSuccessorPrimary()}
	f.write(3000, start)
	r, now := f.n.replicas[0], start
	idleUntil := func(d time.Duration) (trimmed partition.Seq) {
		for ; now < start.Add(d); now = now.Add(tick) {
			f.n.Tick(now)
			writes := f.n.Writes(now)
			for _, w := range writes {
				trimmed = max(trimmed, w.Trim)
			}
			f.n.Stored(writes, now)
		}
		return trimmed
	}
	if upto := idleUntil(35 * time.Second); upto != 0 {
		t.Errorf("within 35 s: trimmed up to %d, want all kept", upto)
	}
	if upto := idleUntil(time.Minute); upto != 3400-256 {
		t.Errorf("within a minute: trimmed up to %d, want %d", upto, 3400-256)
	}
	if size := cap(r.primary.dedupe.ops); size > 384 {
		t.Errorf("dedupe has room for %d operations, want at most 384", size)
	}
}

// For changefeeds a log keeps the last minutes, within MaxChangefeedRecords.
func TestRetentionKeepsRecordsForChangefeeds(t *testing.T) {
	for _, c := range []struct {
		records int
		after   time.Duration
		want    partition.Seq // up to where the log is trimmed
	}{
		{1 << 20, time.Minute, 0},
		{1 << 20, time.Hour, 1402 - 256},
		{600, time.Minute, 1402 - 600},
	} {
		f := filler{T: t, n: newSuccessorPrimary()}
		f.n.cfg.MaxChangefeedRecords = c.records
		f.write(1000, start)
		f.write(1, start.Add(c.after/2))
		f.n.changefeedSeenAt = start.Add(c.after).Add(-time.Minute)
		if upto := f.write(1, start.Add(c.after)); upto != c.want {
			t.Errorf("%d records, after %v: cut up to %d, want %d", c.records, c.after, upto, c.want)
		}
	}
}

// The first chunk of a transfer has the whole log, so the log must have a limit.
func TestLogIsTrimmedToFitInOneTransferChunk(t *testing.T) {
	n := newSuccessorPrimary()
	f := filler{T: t, n: n}
	if upto := f.write(7900, start); upto != 0 {
		t.Errorf("cut up to %d, want all kept so far", upto)
	}
	f.write(5000, start)
	if log := &n.replicas[0].log; log.Last.Seq-log.LogStart >= maxLogRecords {
		t.Errorf("the log reaches from %d to %d, want at most %d records", log.LogStart, log.Last.Seq, maxLogRecords)
	}
}
