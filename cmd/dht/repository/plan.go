package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/excerpt"
)

const (
	// maxIncrements bounds the time and the memory of a restore.
	maxIncrements = 1000
	// maxChainAge bounds how long new points depend on an object that may have rotted unnoticed. It also lets the chains
	// of infrequent backups expire.
	maxChainAge = 7 * 24 * time.Hour
)

// ErrMismatch means that the repository belongs to another cluster or prefix.
var ErrMismatch = errors.New("nothing was added")

// plan is what the repository's contents mean for its next point.
type plan struct {
	AddOptions
	newest    chain     // nil in an empty repository
	latest    *manifest // the last that is readable, or nil
	nextChain int
	since     string // the position that an increment starts from; empty if the point must be full
	damage    error  // of the newest chain
}

// planNext removes what earlier runs have left, and decides whether the next point can be an increment.
func (w *Writer) planNext(ctx context.Context, o AddOptions, now time.Time) (*plan, error) {
	growing := w.growing
	w.growing = 0
	if growing != 0 {
		// Most points need not list the older chains, which may have millions of objects.
		next, err := w.planFrom(ctx, chainName(growing)+"/", o, now)
		if err != nil {
			return nil, err
		}
		later, err := w.store.List(ctx, chainName(growing+1)+"/") // from a former writer
		if err != nil {
			return nil, err
		}
		if next.since != "" && len(later) == 0 {
			return next, nil
		}
	}
	return w.planFrom(ctx, chainPrefix, o, now)
}

// planFrom is planNext for the objects with a prefix.
func (w *Writer) planFrom(ctx context.Context, prefix string, o AddOptions, now time.Time) (*plan, error) {
	c, err := w.sweep(ctx, prefix)
	if err != nil {
		return nil, err
	}
	if c.lastChain == maxChainNumber {
		return nil, fmt.Errorf("no chain can follow %s: give another directory", chainName(c.lastChain))
	}
	next := &plan{AddOptions: o, nextChain: c.lastChain + 1}
	if len(c.chains) == 0 {
		return next, nil
	}
	next.newest = c.chains[len(c.chains)-1]
	next.latest, err = w.lastReadable(ctx, slices.Concat(c.chains...))
	if err != nil {
		return nil, err
	}
	if next.latest != nil && string(next.latest.Prefix) != o.Prefix {
		return nil, fmt.Errorf("%w: the repository holds %s, and this backup is of %s: give it a repository of its own",
			ErrMismatch, describePrefix(string(next.latest.Prefix)), describePrefix(o.Prefix))
	}
	next.damage = cmp.Or(w.damage, next.newest.checkSizes(next.latest))
	if !o.Full && next.damage == nil && !next.newest.hasEnded(now) {
		next.since = next.latest.Position
	}
	return next, nil
}

func describePrefix(prefix string) string {
	if prefix == "" {
		return "all keys"
	}
	return fmt.Sprintf("the keys with the prefix %q", excerpt.Of(prefix))
}

// lastReadable returns the last manifest of the points that is not damaged, or nil.
func (w *Writer) lastReadable(ctx context.Context, points []Point) (*manifest, error) {
	for _, p := range slices.Backward(points) {
		m, err := readManifest(ctx, w.store, p)
		if !isDamage(err) {
			return m, err
		}
	}
	return nil, nil
}

// checkSizes finds the damage that shows without reading any data. latest is the result of lastReadable.
func (c chain) checkSizes(latest *manifest) error {
	for i, p := range c {
		if p.Err != nil {
			return p.Err
		}
		if p.index != i {
			return fmt.Errorf("two backups have written to %s at once", chainName(p.chain))
		}
	}
	last := c.last()
	switch {
	case latest == nil || latest.ID != last.ID:
		return damaged(last.ID+manifestExt, "it is not a valid manifest")
	case latest.Data.Size != last.sizes[dataExt], latest.EarlierSize != c.size()-last.Size:
		return damaged(chainName(last.chain), "an object has the wrong size")
	}
	return nil
}

// hasEnded reports whether a whole chain takes no more increments.
func (c chain) hasEnded(now time.Time) bool {
	var increments int64
	for _, p := range c[1:] {
		increments += p.sizes[dataExt]
	}
	return increments >= c[0].sizes[dataExt] || len(c[1:]) >= maxIncrements || now.Sub(c[0].Time) >= maxChainAge
}

// checkCluster keeps a wrong address, or an empty cluster in the place of a lost one, from becoming the latest point.
func (p *plan) checkCluster(cut *client.Cut) error {
	switch {
	case p.latest == nil || p.latest.Cluster == cut.Cluster:
		return nil
	case cut.Left:
		return fmt.Errorf("%w: this node has left its cluster, and has only the keys that it kept: name a member with --addr", ErrMismatch)
	case !p.Full:
		return fmt.Errorf("%w: the repository belongs to cluster %q, and this is cluster %q: check --addr. "+
			"If this cluster replaces that one, as after a recovery, first restore any data that it lacks, and then add --full",
			ErrMismatch, excerpt.Of(p.latest.Cluster), excerpt.Of(cut.Cluster))
	}
	return nil
}

// pointFor returns the point that a cut becomes, and its manifest, both without what only the data can tell.
func (p *plan) pointFor(cut *client.Cut) (Added, *manifest) {
	added := Added{WhyFull: cut.WhyFull, HasOlderNode: cut.Position == ""}
	if p.damage != nil {
		added.WhyFull = p.damage.Error()
	}
	if p.newest != nil {
		added.Previous = p.newest.last().Time
	}
	m := &manifest{Format: manifestFormat, Cluster: cut.Cluster, Prefix: []byte(p.Prefix), Partitions: cut.Partitions, Position: cut.Position}
	if p.since == "" || cut.WhyFull != "" {
		added.Point = newPoint(p.nextChain, 0, cut.Time)
	} else {
		parent := p.newest.last()
		added.Point = newPoint(parent.chain, parent.index+1, cut.Time)
		m.Parent, m.EarlierSize = parent.ID, p.newest.size()
	}
	m.ID = added.ID
	added.Loss = lossBetween(p.latest, cut)
	return added, m
}
