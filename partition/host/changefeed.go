package host

import (
	"context"
	"slices"
	"time"

	"pipelinedht/partition"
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
