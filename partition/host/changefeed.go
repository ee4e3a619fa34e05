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
	// pollTimeout is how long a poll without an ID waits. Its answer moves the feed's checkpoint forward even if
	// nothing has changed.
	pollTimeout = 15 * time.Second
	// watchLinger is how long the partitions are watched after the last poll. Otherwise each poll of a single
	// feed would begin and end hundreds of watches.
	watchLinger = 2 * time.Second
)

// changefeeds answers the polls of feeds, and remembers those that wait.
type changefeeds struct {
	primary *primary

	// lockedCore.mu guards these fields.
	waiting       map[string][]*pollWaiter // by prefix
	prefixLengths map[int]int              // how many polls wait with a prefix of that length
	lastPollEnd   time.Time                // when the last poll ended; zero: no partition is watched
}

// pollWaiter is a waiting poll. lockedCore.mu guards rests, changed and all.
type pollWaiter struct {
	id      uint64 // rpc.Poll.ID
	prefix  string
	changed map[partition.ID]partition.Seq // the first entry since the last reading whose key has the prefix
	readAll bool                           // there may be other changes, so all logs must be read
	idle    bool                           // the last reading has found nothing
	woken   chan struct{}                  // has room for one signal
}

// poll turns a poll into its answer.
func (ps *changefeeds) poll(caller rpc.Caller, routes *router.Routes, req *rpc.Poll) error {
	for i := range req.Parts {
		if err := routes.CheckPartitions(req.Parts[i].Partition); err != nil {
			return err
		}
	}
	limit := pollTimeout
	if req.Wait && req.ID != 0 {
		limit = time.Hour
	}
	ctx, cancel := context.WithTimeout(caller.Client, limit)
	defer cancel()
	routes, _ = ps.primary.router.WaitFor(ctx, func(routes *router.Routes) bool { return routes.Version >= req.Version })
	if !req.Wait {
		ps.readChanges(caller, routes, req, nil)
		return nil
	}
	w := &pollWaiter{id: req.ID, prefix: string(req.Prefix), readAll: true, woken: make(chan struct{}, 1)}
	ps.register(w)
	defer ps.unregister(w)
	for {
		ps.readChanges(caller, routes, req, w)
		if hasResult(req) || ctx.Err() != nil {
			return nil
		}
		ps.markIdle(w)
		select {
		case <-w.woken:
		case <-ctx.Done():
		}
		caller.Start = time.Now() // the poll may have waited for an hour, and the reading only begins
		routes = ps.primary.router.Routes()
	}
}

// hasResult reports whether the poll can be answered now.
func hasResult(req *rpc.Poll) bool {
	return slices.ContainsFunc(req.Parts, func(p rpc.Part) bool { return p.State != rpc.Complete || len(p.Changes) > 0 })
}

// committed implements watcher. It looks up each beginning of the key that is as long as some poll's prefix.
// So it takes the same time for one feed and for hundreds.
func (ps *changefeeds) committed(c replica.CommittedEntry) {
	key := c.Entry.Key
	for n := range ps.prefixLengths {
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

// termEnded implements watcher. The polls then read the partition again, and report that it is refused.
func (ps *changefeeds) termEnded() {
	for _, ws := range ps.waiting {
		for _, w := range ws {
			w.readAll = true
			wake(w.woken)
		}
	}
}

// register registers a poll that waits.
func (ps *changefeeds) register(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	ps.waiting[w.prefix] = append(ps.waiting[w.prefix], w)
	ps.prefixLengths[len(w.prefix)]++
}

// markIdle notes that a poll has nothing to tell up to the last reading.
func (ps *changefeeds) markIdle(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	w.idle = true
}

// progress finds out which polls have nothing to tell. All their partitions are watched. So if a key of theirs had
// changed, they would know it.
func (ps *changefeeds) progress(caller rpc.Caller, req *rpc.Progress) error {
	ctx, cancel := caller.WithTimeout(ps.primary.cfg.Timeout)
	defer cancel()
	ps.primary.router.WaitFor(ctx, func(routes *router.Routes) bool { return routes.Version >= req.Version })
	asked := make(map[uint64]bool, len(req.Polls))
	for _, id := range req.Polls {
		asked[id] = true
	}
	req.Polls, req.Closed = nil, ^partition.Stamp(0)
	core, now := ps.primary.core, ps.primary.core.clock()
	return core.query(func(node *replica.Node) error {
		for p, t := range core.watched {
			_, closed, err := node.Closed(p, t.term, now)
			if err != nil {
				return err
			}
			req.Closed = min(req.Closed, closed)
		}
		for _, ws := range ps.waiting {
			for _, w := range ws {
				if asked[w.id] && w.idle && !w.readAll && len(w.changed) == 0 {
					req.Polls = append(req.Polls, w.id)
				}
			}
		}
		return nil
	})
}

func (ps *changefeeds) unregister(w *pollWaiter) {
	ps.primary.core.mu.Lock()
	defer ps.primary.core.mu.Unlock()
	others := slices.DeleteFunc(ps.waiting[w.prefix], func(other *pollWaiter) bool { return other == w })
	if ps.waiting[w.prefix] = others; len(others) == 0 {
		delete(ps.waiting, w.prefix)
	}
	if ps.prefixLengths[len(w.prefix)]--; ps.prefixLengths[len(w.prefix)] == 0 {
		delete(ps.prefixLengths, len(w.prefix))
	}
	ps.lastPollEnd = time.Now()
}

// unwatchIfIdle ends the watches if there was no poll for a while. It is called once a tick.
func (ps *changefeeds) unwatchIfIdle() {
	core := ps.primary.core
	core.mu.Lock()
	defer core.mu.Unlock()
	if len(ps.waiting) > 0 || ps.lastPollEnd.IsZero() || time.Since(ps.lastPollEnd) < watchLinger {
		return
	}
	for p := range core.watched {
		core.unwatchLocked(p, ps)
	}
	ps.lastPollEnd = time.Time{}
}
