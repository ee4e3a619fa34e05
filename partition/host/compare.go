package host

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

const (
	// compareInterval is how often the comparer looks for partitions that are due, and compares its findings again.
	compareInterval = 10 * time.Second
	// comparePeriod is how often each partition is compared.
	comparePeriod = 24 * time.Hour
)

// comparer finds replicas that differ although their checksums are valid. It only reports them, because a majority can be
// wrong, as after a rebuild from a spoiled primary.
//
// Replicas whose logs share an entry are equal up to it (invariants 6 and 7 of package replica's simulation). So the
// primary hashes a page of records in a view, whose log ends at some entry. Each follower waits for that entry, and hashes
// the same range without the keys that its log has changed since. Any other difference is a fault, whatever the timing.
// No write waits, and the log gets no entry.
//
// What it knows is in memory, and holds for one term. So a new primary compares a partition at once.
type comparer struct {
	self     partition.NodeID
	replicas *replicas
	routes   func() *router.Routes
	net      router.Net
	ttlClock *ttlClock
	pacer    *pacer
	logger   *slog.Logger

	timeout          time.Duration // Config.Timeout
	interval, period time.Duration // compareInterval and comparePeriod, unless Config.CompareEvery replaces them

	budget   leakyBucket  // only run uses it
	pages    atomic.Int64 // compared since Open
	findings findings

	mu       sync.Mutex // guards progress
	progress map[partition.ID]comparisonProgress
}

// comparisonProgress says how far the comparison of one partition has come in a term.
type comparisonProgress struct {
	term          partition.Term
	last, running coverage     // zero if none has ended, or none runs
	next          rpc.KeyRange // what the running one has yet to read: first the users' keys, then the hidden ones
}

// coverage describes one comparison of a whole partition.
type coverage struct {
	began time.Time
	nodes []partition.NodeID // that were in sync for each page
}

func newComparer(h *Host) *comparer {
	cfg := h.cfg
	return &comparer{
		self: cfg.Self, replicas: h.replicas, routes: h.router.Routes, net: cfg.Net, ttlClock: h.ttlClock,
		pacer: h.pacer, logger: cfg.Logger, timeout: cfg.Timeout,
		interval: cmp.Or(cfg.CompareEvery, compareInterval), period: cmp.Or(cfg.CompareEvery, comparePeriod),
		budget: leakyBucket{rate: scrubRate}, findings: findings{logger: cfg.Logger},
		progress: make(map[partition.ID]comparisonProgress),
	}
}

// run compares the partitions that are due. Their order is random, so that a node which restarts before the end of each
// pass still gets round to all.
func (c *comparer) run(ctx context.Context) {
	routes := c.routes()
	if !routes.Up || routes.Level < partition.CompareLevel {
		return
	}

	for _, p := range rand.Perm(len(routes.Table)) {
		// A pass takes hours, and a finding must end soon after its key is written again.
		for ctx.Err() == nil && c.advance(ctx, partition.ID(p)) {
			c.recheckOldest(ctx)
		}
	}
	for range c.findings.len() {
		c.recheckOldest(ctx)
	}
}

// advance compares the next page of a partition, if this node leads it and it is due. It reports whether to go on
// with that partition: not after a failure, and not after its last page, even if it is due again by then.
func (c *comparer) advance(ctx context.Context, p partition.ID) (more bool) {
	row := &c.routes().Table[p]
	if row.Primary != c.self || len(row.InSync) < 2 || c.findings.len() >= maxFindings {
		return false
	}
	progress := c.progressOf(p, row)
	if progress.running.began.IsZero() {
		if !c.isDue(progress.last, row) {
			return false
		}
		progress.running = coverage{began: time.Now(), nodes: row.InSync}
	}

	page, disputed, err := c.comparePage(ctx, p, row.InSync, progress.next)
	if err != nil {
		c.logger.Debug("cannot compare the replicas: trying again later", "partition", p, "error", err)
		return false
	}
	if !c.findings.add(c.routes().Map, p, row.Term, disputed) {
		return false
	}

	progress.moveBeyond(page, row.InSync)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress[p] = progress
	return !progress.running.began.IsZero()
}

// isDue reports whether the last comparison of a partition is old, or has missed a replica that is in sync now.
func (c *comparer) isDue(last coverage, row *partition.Row) bool {
	wasMissed := func(node partition.NodeID) bool { return !slices.Contains(last.nodes, node) }
	return time.Since(last.began) >= c.period || slices.ContainsFunc(row.InSync, wasMissed)
}

// progressOf returns the progress in the row's term.
func (c *comparer) progressOf(p partition.ID, row *partition.Row) comparisonProgress {
	c.mu.Lock()
	defer c.mu.Unlock()
	if progress := c.progress[p]; progress.term == row.Term {
		return progress
	}
	return comparisonProgress{term: row.Term}
}

// moveBeyond records that these nodes have compared a page.
func (pr *comparisonProgress) moveBeyond(page rpc.KeyRange, nodes []partition.NodeID) {
	isAbsent := func(node partition.NodeID) bool { return !slices.Contains(nodes, node) }
	pr.running.nodes = slices.DeleteFunc(slices.Clone(pr.running.nodes), isAbsent)

	switch {
	case page.To != nil:
		pr.next.From = page.To
	case !page.Hidden:
		pr.next = rpc.KeyRange{Hidden: true}
	default:
		*pr = comparisonProgress{term: pr.term, last: pr.running}
	}
}

// recheckOldest compares the key of one finding again, unless all are recent.
func (c *comparer) recheckOldest(ctx context.Context) {
	f, ok := c.findings.next(c.interval)
	if !ok || ctx.Err() != nil {
		return
	}

	row := &c.routes().Table[f.partition]
	if row.Term != f.term {
		c.findings.remove(f)
		return
	}
	isAway := func(node partition.NodeID) bool { return row.HasCopy(node) && !slices.Contains(row.InSync, node) }
	if slices.ContainsFunc(f.outvoted(), isAway) {
		return // the others would agree
	}

	key := []byte(f.key)
	only := rpc.KeyRange{Hidden: txn.IsHidden(key), From: key, To: storage.KeyAfter(key)}
	_, disputed, err := c.comparePage(ctx, f.partition, row.InSync, only)
	switch {
	case err != nil:
	case len(disputed) == 0:
		c.findings.remove(f)
		c.logger.Info("the replicas agree again", f.logAttrs()...)
	default:
		c.findings.add(c.routes().Map, f.partition, f.term, disputed)
	}
}

// Comparison is what a node knows of the replicas of the partitions that it leads.
type Comparison struct {
	Differences []Difference // by node
	Keys        int          // in which any replicas differ
	Pages       int64        // compared since Open
	// Oldest is when the oldest of the partitions' last comparisons began. It is nil until each has had one, so that a
	// comparison which keeps failing does not pass for a good one. Partitions that should have one replica do not count.
	Oldest *time.Time
}

// status returns the state of the comparison. m may be nil.
func (c *comparer) status(m *partition.Map) Comparison {
	s := Comparison{Pages: c.pages.Load()}
	if m == nil {
		return s
	}
	s.Differences, s.Keys = c.findings.summary(m)

	var began []time.Time
	for p := range m.Table {
		if row := &m.Table[p]; row.Primary == c.self && len(row.Target) > 1 {
			began = append(began, c.progressOf(partition.ID(p), row).last.began)
		}
	}
	if len(began) > 0 && !slices.ContainsFunc(began, time.Time.IsZero) {
		s.Oldest = new(slices.MinFunc(began, time.Time.Compare))
	}
	return s
}
