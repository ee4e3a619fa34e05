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
	// maxIncrements bounds the time and the memory of a restore. A chain takes more only until the next one is ready.
	maxIncrements = 1000
	// maxChainAge bounds how long new points depend on an object that may have rotted unnoticed. It also lets the chains
	// of infrequent backups expire.
	maxChainAge = 7 * 24 * time.Hour
)

// ErrMismatch means that the repository belongs to another cluster, deployment or prefix.
var ErrMismatch = errors.New("nothing was added")

// plan is what the repository's contents mean for its next point.
type plan struct {
	AddOptions
	newest    chain     // nil in an empty repository
	latest    *manifest // the last that is readable, or nil
	nextChain int
	since     string // the position that an increment starts from; empty if the point must be full
	damage    error  // of the newest chain
	isFullDue bool

	pieces    chain     // that no point builds on yet
	lastPiece *manifest // nil unless the next chain goes on from them
}

// planNext removes what earlier runs have left, and decides whether the next point can be an increment.
func (w *Writer) planNext(ctx context.Context, o AddOptions, onlyIncrement bool) (*plan, error) {
	growing := w.growing
	w.growing = 0
	if growing != 0 && (onlyIncrement || !w.mayHavePieces) {
		// Most points need not list the older chains, which may have millions of objects.
		next, err := w.planFrom(ctx, chainName(growing)+"/", o, onlyIncrement)
		if err != nil {
			return nil, err
		}
		later, err := readCatalog(ctx, w.store, chainName(growing+1)+"/") // from a former writer
		if err != nil {
			return nil, err
		}
		if !next.isFullDue && len(later.chains) == 0 {
			return next, nil
		}
	}

	return w.planFrom(ctx, chainPrefix, o, onlyIncrement)
}

// planFrom is planNext for the objects with a prefix.
func (w *Writer) planFrom(ctx context.Context, prefix string, o AddOptions, onlyIncrement bool) (*plan, error) {
	c, err := w.sweep(ctx, prefix)
	if err != nil {
		return nil, err
	}
	next, err := w.newPlan(ctx, c, o)
	if err != nil {
		return nil, err
	}

	if next.newest != nil {
		next.damage = cmp.Or(w.verdictOn(next.newest).damage, next.newest.checkSizes(next.latest))
		isStale := w.now().Sub(next.newest.last().Time) >= maxChainAge // without journals, an increment would have all keys
		if !o.Full && !isStale && next.damage == nil {
			next.since = next.latest.Position
		}
	}
	next.isFullDue = next.since == ""
	if onlyIncrement {
		return next, nil
	}

	w.mayHavePieces = next.pieces != nil
	next.isFullDue = next.isFullDue || w.mayHavePieces || next.newest.hasEnded(w.now())
	if err := w.tolerate(ctx, w.empty(ctx, c.pieceTrash)); err != nil {
		return nil, err
	}
	return next, w.planPieces(ctx, next)
}

// newPlan finds the latest point, and checks that it is of the same keys.
func (w *Writer) newPlan(ctx context.Context, c *catalog, o AddOptions) (next *plan, err error) {
	if c.lastChain == maxChainNumber {
		return nil, fmt.Errorf("no chain can follow %s: give another directory", chainName(c.lastChain))
	}

	next = &plan{AddOptions: o, nextChain: c.lastChain + 1, pieces: c.pieces}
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
	case latest.Data.Size != last.sizes[dataExt], latest.EarlierSize != c[:len(c)-1].size():
		return damaged(chainName(last.chain), "an object has the wrong size")
	case latest.PiecesSize != 0 && latest.PiecesSize != c[0].pieces.size():
		return damaged(chainName(last.chain), "a piece is missing, or has the wrong size")
	}
	return nil
}

// fullSize returns the size of a whole chain's full backup.
func (c chain) fullSize() int64 { return c[0].sizes[dataExt] + c[0].pieces.size() }

// hasEnded reports whether it is time for the chain after a whole one.
func (c chain) hasEnded(now time.Time) bool {
	var increments int64
	for _, p := range c[1:] {
		increments += p.sizes[dataExt]
	}
	return increments >= c.fullSize() || len(c[1:]) >= maxIncrements || now.Sub(c[0].Time) >= maxChainAge
}

// checkCluster keeps a wrong address, or an empty cluster in the place of a lost one, from becoming the latest point.
func (p *plan) checkCluster(cut *client.Cut) error {
	switch {
	case p.latest == nil:
		return nil
	case p.latest.Cluster == cut.Cluster:
		return p.checkLabel(cut)
	case cut.Left:
		return fmt.Errorf("%w: this node has left its cluster, and has only the keys that it kept: name a member with --addr", ErrMismatch)
	case !p.Full:
		return fmt.Errorf("%w: the repository belongs to cluster %q, and this is cluster %q: check --addr. "+
			"If this cluster replaces that one, as after a recovery, first restore any data that it lacks, and then add --full",
			ErrMismatch, excerpt.Of(p.latest.Cluster), excerpt.Of(cut.Cluster))
	}
	return nil
}

func (p *plan) manifestFor(cut *client.Cut) *manifest {
	return &manifest{
		Format: firstFormat, Cluster: cut.Cluster, Labels: p.labelsWith(cut.Label),
		Prefix: []byte(p.Prefix), Partitions: cut.Partitions, Position: cut.Position,
	}
}

// pointFor returns the point that a cut becomes, and its manifest, both without what only the data can tell.
func (p *plan) pointFor(cut client.Cut) (Added, *manifest) {
	m := p.manifestFor(&cut)
	point := newPoint(p.nextChain, 0, cut.Time)
	switch {
	case p.lastPiece != nil:
		m.Parent = p.lastPiece.ID
		m.PiecesSize = p.pieces.size()
		point.Size = m.PiecesSize
		point.pieces = p.pieces
		cut.WhyFull = p.lastPiece.Fill.WhyFull
	case !p.isFullDue && cut.WhyFull == "":
		parent := p.newest.last()
		point = newPoint(parent.chain, parent.index+1, cut.Time)
		m.Parent = parent.ID
		m.EarlierSize = p.newest.size()
		m.PiecesSize = p.latest.PiecesSize
	}

	m.ID = point.ID
	if m.PiecesSize != 0 || point.index >= maxFirstFormatIndex {
		m.Format = piecesFormat
	}

	added := Added{Point: point, WhyFull: cut.WhyFull, HasOlderNode: cut.Position == ""}
	added.FormerLabel = p.labelBefore(cut.Label)
	added.Loss = lossBetween(p.latest, &cut)
	if p.damage != nil {
		added.WhyFull = p.damage.Error()
	}
	if p.newest != nil {
		added.Previous = p.newest.last().Time
	}
	return added, m
}

// chainWith returns the chain that a new point ends.
func (p *plan) chainWith(added Point) chain {
	if added.Full {
		return chain{added}
	}
	return append(p.newest, added)
}
