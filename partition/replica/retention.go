package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// How much of a log is kept
//
// Three things need a replica's log: dedupe, replicas that were away and catch up, and feeds that were broken and
// continue. So a log keeps the records of the largest of these:
//
//	the newest Config.LogRecords
//	what is younger than Config.LogRetention     up to maxLogRecords records
//	what is younger than Config.ChangefeedRetention    only with feeds, up to the copy's share of Config.MaxChangefeedRecords
//
// A term begins with the present log. Entries that were written just before count as new.
//
// A replica may be away for much longer, and a snapshot may take much longer. So while a partition lacks a
// replica, older records are compacted by key, not dropped (partition.Compacted). Followers do that too, because
// any of them may be primary when the replica returns. The store bounds the compacted part in proportion to the
// partition. It is pinned while a transfer runs: if its end were gone when the transfer ends, the receiver would
// need the next snapshot, and so on for ever.

// Keep says what becomes of the records that a Write trims.
type Keep uint8

const (
	KeepNothing Keep = iota // they are dropped, and the compacted part with them
	KeepBounded             // they are compacted, unless the store finds the compacted part too large
	KeepPinned              // they are compacted in any case
)

// keepMode returns what must remain of the records that are trimmed now.
func (r *localReplica) keepMode() Keep {
	isAway := func(id partition.NodeID) bool { return !slices.Contains(r.row.InSync, id) }
	switch {
	case r.node.m.Level < partition.CapacityLevel || Failpoint(keepNothing):
		return KeepNothing
	case r.primary != nil && slices.ContainsFunc(r.primary.others, (*progress).isReceiving):
		return KeepPinned
	case r.node.full || r.detachedAt != 0:
		return KeepNothing
	case len(r.row.Former) > 0 || slices.ContainsFunc(r.row.Target, isAway): // a replaced node is in no target
		return KeepBounded
	}
	return KeepNothing
}

// releaseCompacted drops the compacted part when no replica needs it. The next trim may be days away.
func (r *localReplica) releaseCompacted() {
	if r.log.Compacted.Entries > 0 && r.log.Missing == nil && r.keepMode() == KeepNothing {
		r.log.Trim(r.log.LogStart - 1)
		r.write(Write{Trim: r.log.LogStart - 1})
	}
}

// retention knows which records of a log are young. It keeps no time for each record. It only notes from time
// to time where the log ends.
type retention struct {
	older, newer logMark // newer is the last one noted, and older is old enough, or the beginning
}

// logMark is where the log ended at some time.
type logMark struct {
	at   health.Instant
	last partition.Seq
}

// maxLogRecords limits a log that is written fast. The first chunk of a transfer has the whole log. With the longest
// keys, 4 KiB, that is 32 MiB, which fits in a message.
const maxLogRecords = 8192

func (r *retention) reset(log *partition.Position, now health.Instant) {
	r.older, r.newer = logMark{now, log.LogStart - 1}, logMark{now, log.Last.Seq}
}

func (r *localReplica) resetRetention() {
	r.dedupeRetention.reset(&r.log, r.node.now)
	r.changefeedRetention.reset(&r.log, r.node.now)
}

// mark notes last, where the log ends now, unless it has done so within the time keep.
func (r *retention) mark(keep time.Duration, now health.Instant, last partition.Seq) {
	if now.Sub(r.newer.at) >= keep {
		r.older, r.newer = r.newer, logMark{now, last}
	}
}

// youngAfter returns a sequence up to which no record is younger than keep. last is where the log ends now.
func (r *retention) youngAfter(keep time.Duration, now health.Instant, last partition.Seq) partition.Seq {
	r.mark(keep, now, last)
	return r.older.last
}

// trim cuts the log when it has half as many records again as it should have. It returns the sequence up to
// which it has cut; 0: it has not. It never cuts records that are not known to be committed, or not stored yet:
// the store reads what it compacts.
func (r *localReplica) trim() (partition.Seq, Keep) {
	minRecords := partition.Seq(r.node.cfg.LogRecords)
	if r.log.Last.Seq+1-r.log.LogStart < minRecords+minRecords/2 || r.log.Missing != nil {
		return 0, KeepNothing
	}
	upto := min(r.trimPoint(minRecords), r.durable)
	if upto < r.log.LogStart+minRecords/2 {
		return 0, KeepNothing // a few records at a time are not worth the deletion
	}
	keep := r.keepMode()
	if keep == KeepNothing {
		r.log.Trim(upto)
	} else {
		r.log.Compact(upto)
	}
	if r.primary != nil {
		r.primary.dedupe.trim(upto)
	}
	return upto, keep
}

// trimPoint returns the sequence up to which the log's records are not needed any more. The newest ones, at
// least least of them, are always needed.
func (r *localReplica) trimPoint(minRecords partition.Seq) partition.Seq {
	cfg, now, last := &r.node.cfg, r.node.now, r.log.Last.Seq
	upto := r.dedupeRetention.youngAfter(cfg.LogRetention, now, last)
	if last+1-r.log.LogStart > maxLogRecords {
		upto = max(upto, last-maxLogRecords/2)
	}
	upto = min(upto, r.log.Commit, last-min(last, minRecords))
	sent := r.changefeedRetention.youngAfter(cfg.ChangefeedRetention, now, last) // feeds have it, or start again
	if hasChangefeeds := r.node.changefeedSeenAt != 0 && now.Sub(r.node.changefeedSeenAt) < cfg.ChangefeedRetention; hasChangefeeds {
		share := partition.Seq(min(cfg.MaxChangefeedRecords/len(r.node.replicas), maxLogRecords/2))
		upto = min(upto, max(sent, last-min(last, share)))
	}
	return upto
}
