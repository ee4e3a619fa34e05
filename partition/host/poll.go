package host

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// How a feed costs little while it has nothing to tell:
//
// A poll waits at the primary until a key with its prefix changes. Meanwhile others may write all partitions,
// thousands of times. So the waiting poll notes in which partitions such a key has changed, and by which entry
// first. Only these logs are read for it, from that entry on. In all other partitions its position moves to
// the end of the log at once.

const (
	// pollTime is how long a poll without an ID waits. Its answer moves the feed's checkpoint forward even if
	// nothing has changed.
	pollTime = 15 * time.Second
	// watchTime is how long the partitions are watched after the last poll. Otherwise each poll of a single
	// feed would begin and end hundreds of watches.
	watchTime = 2 * time.Second
)

// polls answers the polls of feeds, and remembers those that wait.
type polls struct {
	primary *primary

	// lockedCore.mu guards these fields.
	waiting map[string][]*pollWaiter // by prefix
	lengths map[int]int              // how many polls wait with a prefix of that length
	left    time.Time                // when the last poll ended; zero: no partition is watched
}

// pollWaiter is a waiting poll. lockedCore.mu guards rests, changed and all.
type pollWaiter struct {
	id      uint64 // rpc.Poll.ID
	prefix  string
	changed map[partition.ID]partition.Seq // the first entry since the last reading whose key has the prefix
	all     bool                           // there may be other changes, so all logs must be read
	rests   bool                           // the last reading has found nothing
	woken   chan struct{}                  // has room for one signal
}

// answer turns a poll into its answer.
func (ps *polls) answer(by rpc.Caller, at *router.Routes, q *rpc.Poll) error {
	for i := range q.Parts {
		if err := at.CheckPartitions(q.Parts[i].Partition); err != nil {
			return err
		}
	}
	limit := pollTime
	if q.Wait && q.ID != 0 {
		limit = time.Hour
	}
	ctx, cancel := context.WithTimeout(by.Client, limit)
	defer cancel()
	at, _ = ps.primary.router.WaitFor(ctx, func(at *router.Routes) bool { return at.Version >= q.Version })
	if !q.Wait {
		ps.readChanges(by, at, q, nil)
		return nil
	}
	w := &pollWaiter{id: q.ID, prefix: string(q.Prefix), all: true, woken: make(chan struct{}, 1)}
	ps.begin(w)
	defer ps.end(w)
	for {
		ps.readChanges(by, at, q, w)
		if hasNews(q) || ctx.Err() != nil {
			return nil
		}
		ps.rest(w)
		select {
		case <-w.woken:
		case <-ctx.Done():
		}
		by.Start = time.Now() // the poll may have waited for an hour, and the reading only begins
		at = ps.primary.router.Routes()
	}
}

// hasNews reports whether the poll can be answered now.
func hasNews(q *rpc.Poll) bool {
	return slices.ContainsFunc(q.Parts, func(p rpc.Part) bool { return p.State != rpc.Complete || len(p.Changes) > 0 })
}

// standing is how far a partition's log goes, for a poll.
type standing struct {
	log    partition.Position
	closed partition.Stamp
	upto   partition.Seq // up to here no key with the poll's prefix has changed since the last reading
	err    error
}

// standings returns the present state of all partitions of a poll. If the poll waits, w learns of all later
// changes. Both happen under one lock, so no change is missed.
func (ps *polls) standings(at *router.Routes, q *rpc.Poll, w *pollWaiter) ([]standing, error) {
	core, all := ps.primary.core, make([]standing, len(q.Parts))
	now := core.clock()
	err := core.look(func(node *replica.Node) error {
		for i := range q.Parts {
			s, p := &all[i], q.Parts[i].Partition
			if w != nil {
				s.err = core.watchLocked(p, at.Table[p].Term, ps)
			}
			if s.err == nil {
				s.log, s.closed, s.err = node.Closed(p, at.Table[p].Term, now)
			}
			if w != nil && !w.all {
				s.upto = s.log.Commit
				if first, ok := w.changed[p]; ok {
					s.upto = first - 1
				}
			}
		}
		if w != nil {
			w.changed, w.all, w.rests = nil, false, false
		}
		return nil
	})
	return all, err
}

// readChanges reads what has changed since the positions of the parts, and moves the positions forward. w is
// nil if the poll does not wait.
func (ps *polls) readChanges(by rpc.Caller, at *router.Routes, q *rpc.Poll, w *pollWaiter) {
	standings, ended := ps.standings(at, q, w)
	q.Closed = ^partition.Stamp(0)
	first, size := rand.IntN(len(q.Parts)), 0 // at random, or the last ones would never get a turn
	for i := range q.Parts {
		i = (first + i) % len(q.Parts)
		part, s := &q.Parts[i], &standings[i]
		switch {
		case ended != nil || s.err != nil:
			part.State = rpc.Refused
		case size >= q.Bytes:
			part.State = rpc.Partial
		default:
			size += ps.readPart(by, at, q, part, s, q.Bytes-size)
		}
		if part.State == rpc.Complete || part.State == rpc.Truncated {
			q.Closed = min(q.Closed, s.closed)
		}
	}
}

// readPart does this for one partition. It returns how many bytes it has read, little more than limit.
func (ps *polls) readPart(
	by rpc.Caller, at *router.Routes, q *rpc.Poll, part *rpc.Part, s *standing, limit int,
) (size int) {
	if quiet, ok := s.log.IDAt(s.upto); ok && s.upto > part.At.Entry.Seq {
		part.MoveTo(quiet)
	}
	end, _ := s.log.IDAt(s.log.Commit)
	switch part.At {
	case rpc.Cursor{}:
		part.MoveTo(end)
		return 0
	case rpc.Cursor{Kind: rpc.AfterEntry, Entry: end}:
		return 0
	}
	keys, reaches, err := ps.changedKeys(at, part, &s.log, q.Prefix)
	switch {
	case err != nil:
		part.State = rpc.Refused
		return 0
	case !reaches:
		part.MoveTo(end)
		part.State = rpc.Truncated
		return 0
	}
	most := min(max(q.Bytes, smallListed), largestListed) // a larger value is read when the client gets it
	for _, k := range keys {
		if size >= limit {
			part.State = rpc.Partial
			return size
		}
		res, err := ps.primary.read(by, at, k.Key, most)
		if err != nil {
			part.State = rpc.Refused
			return size
		}
		part.Changes = append(part.Changes, rpc.Change{Deleted: !res.Found, Listed: listedOf(k.Key, res.Record, res.TTL, most)})
		part.MoveTo(k.ID)
		size += len(k.Key) + len(part.Changes[len(part.Changes)-1].Record.Value) + merge.ItemBytes
		if err := res.Close(); err != nil {
			part.State = rpc.Refused
			return size
		}
	}
	part.MoveTo(end)
	return size
}

// changedKeys returns the last log record of each key that has changed between the part's position and the
// end of the committed entries, in their order. reaches: the log has all of them.
func (ps *polls) changedKeys(
	at *router.Routes, part *rpc.Part, log *partition.Position, prefix []byte,
) (last []partition.LogRecord, reaches bool, err error) {
	after := log.LogStart - 1
	if part.At.Kind == rpc.AfterEntry {
		after = part.At.Entry.Seq
		if id, ok := log.IDAt(after); !ok || id != part.At.Entry {
			return nil, false, nil
		}
	} else {
		// A log that still has its first entry has all entries, unless the partition's data were given up
		// before it.
		reaches = log.LogStart == 1 && at.Table[part.Partition].LostAt() == 0
	}
	if log.Commit <= after { // there may be no copy in the store yet
		return nil, reaches || part.At.Kind == rpc.AfterEntry, nil
	}
	var records []partition.LogRecord
	newest := make(map[string]partition.Seq)
	next := after + 1
	slot := ps.primary.slot(part.Partition)
	err = ps.primary.cfg.Store.Log(slot, after, func(rec partition.LogRecord) bool {
		if rec.ID.Seq != next || next > log.Commit {
			return false
		}
		next++
		switch {
		case part.At.Kind == rpc.AfterStamp && !rec.Import && rec.Stamp <= part.At.Stamp: // sent up to here
			// After a rollback the client may have been sent later entries, which the log no longer has.
			records, reaches = records[:0], rec.ID.Term >= partition.Term(at.Table[part.Partition].LostAt())
		case !bytes.HasPrefix(rec.Key, prefix):
		case rec.Kind != partition.EntryPut && !rec.Existed: // no change, for example a swept tombstone
		default:
			rec.Key = bytes.Clone(rec.Key)
			records = append(records, rec)
			newest[string(rec.Key)] = rec.ID.Seq
		}
		return true
	})
	ps.primary.retire(part.Partition, slot, err)
	if err == nil && next <= log.Commit { // the log was cut, or the copy replaced, after Closed
		err = fmt.Errorf("%w: the log of partition %d has changed", partition.ErrUnavailable, part.Partition)
	}
	last = slices.DeleteFunc(records, func(rec partition.LogRecord) bool { return newest[string(rec.Key)] != rec.ID.Seq })
	return last, reaches || part.At.Kind == rpc.AfterEntry, err
}

// committed implements watcher. It looks up each beginning of the key that is as long as some poll's prefix.
// So it takes the same time for one feed and for hundreds.
func (ps *polls) committed(c replica.CommittedEntry) {
	key := c.Entry.Key
	for n := range ps.lengths {
		if n > len(key) {
			continue
		}
		for _, w := range ps.waiting[string(key[:n])] {
			if w.changed == nil {
				w.changed = make(map[partition.ID]partition.Seq)
			}
			if _, ok := w.changed[c.Partition]; !ok {
				w.changed[c.Partition] = c.Entry.ID.Seq
			}
			wake(w.woken)
		}
	}
}

// ended implements watcher. The polls then read the partition again, and report that it is refused.
func (ps *polls) ended() {
	for _, ws := range ps.waiting {
		for _, w := range ws {
			w.all = true
			wake(w.woken)
		}
	}
}

// begin registers a poll that waits.
func (ps *polls) begin(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	ps.waiting[w.prefix] = append(ps.waiting[w.prefix], w)
	ps.lengths[len(w.prefix)]++
}

// rest notes that a poll has nothing to tell up to the last reading.
func (ps *polls) rest(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	w.rests = true
}

// quiet finds out which polls have nothing to tell. All their partitions are watched. So if a key of theirs had
// changed, they would know it.
func (ps *polls) quiet(by rpc.Caller, q *rpc.Progress) error {
	ctx, cancel := by.WithTimeout(ps.primary.cfg.Timeout)
	defer cancel()
	ps.primary.router.WaitFor(ctx, func(at *router.Routes) bool { return at.Version >= q.Version })
	asked := make(map[uint64]bool, len(q.Polls))
	for _, id := range q.Polls {
		asked[id] = true
	}
	q.Polls, q.Closed = nil, ^partition.Stamp(0)
	core, now := ps.primary.core, ps.primary.core.clock()
	return core.look(func(node *replica.Node) error {
		for p, t := range core.watched {
			_, closed, err := node.Closed(p, t.term, now)
			if err != nil {
				return err
			}
			q.Closed = min(q.Closed, closed)
		}
		for _, ws := range ps.waiting {
			for _, w := range ws {
				if asked[w.id] && w.rests && !w.all && len(w.changed) == 0 {
					q.Polls = append(q.Polls, w.id)
				}
			}
		}
		return nil
	})
}

func (ps *polls) end(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	others := slices.DeleteFunc(ps.waiting[w.prefix], func(other *pollWaiter) bool { return other == w })
	if ps.waiting[w.prefix] = others; len(others) == 0 {
		delete(ps.waiting, w.prefix)
	}
	if ps.lengths[len(w.prefix)]--; ps.lengths[len(w.prefix)] == 0 {
		delete(ps.lengths, len(w.prefix))
	}
	ps.left = time.Now()
}

// endWatches ends the watches if there was no poll for a while. It is called once a tick.
func (ps *polls) endWatches() {
	core := ps.primary.core
	core.mu.Lock()
	defer core.mu.Unlock()
	if len(ps.waiting) > 0 || ps.left.IsZero() || time.Since(ps.left) < watchTime {
		return
	}
	for p := range core.watched {
		core.unwatchLocked(p, ps)
	}
	ps.left = time.Time{}
}
