package host

import (
	"context"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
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
	primary       *primary
	core          *lockedCore
	store         *storage.Store
	replicas      *replicas
	routes        func() *router.Routes
	waitForRoutes func(context.Context, func(*router.Routes) bool) (*router.Routes, bool)
	timeout       time.Duration // Config.Timeout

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
func (cf *changefeeds) poll(caller rpc.Caller, routes *router.Routes, req *rpc.Poll) error {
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
	routes, _ = cf.waitForRoutes(ctx, func(routes *router.Routes) bool { return routes.Version >= req.Version })
	if !req.Wait {
		cf.readChanges(caller, routes, req, nil)
		return nil
	}
	w := &pollWaiter{id: req.ID, prefix: string(req.Prefix), readAll: true, woken: make(chan struct{}, 1)}
	cf.register(w)
	defer cf.unregister(w)
	for {
		cf.readChanges(caller, routes, req, w)
		if hasResult(req) || ctx.Err() != nil {
			return nil
		}
		cf.markIdle(w)
		select {
		case <-w.woken:
		case <-ctx.Done():
		}
		caller.Start = time.Now() // the poll may have waited for an hour, and the reading only begins
		routes = cf.routes()
	}
}

// hasResult reports whether the poll can be answered now.
func hasResult(req *rpc.Poll) bool {
	return slices.ContainsFunc(req.Parts, func(p rpc.Part) bool { return p.State != rpc.Complete || len(p.Changes) > 0 })
}

// committed implements watcher. It looks up each beginning of the key that is as long as some poll's prefix.
// So it takes the same time for one feed and for hundreds.
func (cf *changefeeds) committed(c replica.CommittedEntry) {
	key := c.Entry.Key
	for n := range cf.prefixLengths {
		if n > len(key) {
			continue
		}
		for _, w := range cf.waiting[string(key[:n])] {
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
func (cf *changefeeds) termEnded() {
	for _, ws := range cf.waiting {
		for _, w := range ws {
			w.readAll = true
			wake(w.woken)
		}
	}
}

// register registers a poll that waits.
func (cf *changefeeds) register(w *pollWaiter) {
	cf.core.mu.Lock()
	defer cf.core.mu.Unlock()
	cf.waiting[w.prefix] = append(cf.waiting[w.prefix], w)
	cf.prefixLengths[len(w.prefix)]++
}

// markIdle notes that a poll has nothing to tell up to the last reading.
func (cf *changefeeds) markIdle(w *pollWaiter) {
	cf.core.mu.Lock()
	defer cf.core.mu.Unlock()
	w.idle = true
}

// progress finds out which polls have nothing to tell. All their partitions are watched. So if a key of theirs had
// changed, they would know it.
func (cf *changefeeds) progress(caller rpc.Caller, req *rpc.Progress) error {
	ctx, cancel := caller.WithTimeout(cf.timeout)
	defer cancel()
	cf.waitForRoutes(ctx, func(routes *router.Routes) bool { return routes.Version >= req.Version })
	asked := make(map[uint64]bool, len(req.Polls))
	for _, id := range req.Polls {
		asked[id] = true
	}
	req.Polls, req.Closed = nil, ^partition.Stamp(0)
	core, now := cf.core, cf.core.clock()
	return core.query(func(node *replica.Node) error {
		for p, t := range core.watched {
			_, closed, err := node.Closed(p, t.term, now)
			if err != nil {
				return err
			}
			req.Closed = min(req.Closed, closed)
		}
		for _, ws := range cf.waiting {
			for _, w := range ws {
				if asked[w.id] && w.idle && !w.readAll && len(w.changed) == 0 {
					req.Polls = append(req.Polls, w.id)
				}
			}
		}
		return nil
	})
}

func (cf *changefeeds) unregister(w *pollWaiter) {
	cf.core.mu.Lock()
	defer cf.core.mu.Unlock()
	others := slices.DeleteFunc(cf.waiting[w.prefix], func(other *pollWaiter) bool { return other == w })
	if cf.waiting[w.prefix] = others; len(others) == 0 {
		delete(cf.waiting, w.prefix)
	}
	if cf.prefixLengths[len(w.prefix)]--; cf.prefixLengths[len(w.prefix)] == 0 {
		delete(cf.prefixLengths, len(w.prefix))
	}
	cf.lastPollEnd = time.Now()
}

// unwatchIfIdle ends the watches if there was no poll for a while. It is called once a tick.
func (cf *changefeeds) unwatchIfIdle() {
	core := cf.core
	core.mu.Lock()
	defer core.mu.Unlock()
	if len(cf.waiting) > 0 || cf.lastPollEnd.IsZero() || time.Since(cf.lastPollEnd) < watchLinger {
		return
	}
	for p := range core.watched {
		core.unwatchLocked(p, cf)
	}
	cf.lastPollEnd = time.Time{}
}
