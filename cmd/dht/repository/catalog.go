package repository

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/cmd/dht/objstore"
)

// The extensions of a point's objects.
const (
	dataExt     = ".zst"
	manifestExt = ".json"
	pendingExt  = ".pending"
	expiredExt  = ".expired"
	verifiedExt = ".verified"
)

const (
	chainPrefix    = "chain-"
	piecesFolder   = "pieces/"
	maxChainNumber = 999_999_999 // the largest number that namePattern matches
	timeInID       = "20060102T150405.000Z"
	// TimeFormat prints a point's time at full precision, so that passing the printed time to Find selects that point.
	TimeFormat = "2006-01-02T15:04:05.000Z07:00"
)

// namePattern matches an object name, and captures the point's ID, chain, index and time, and the extension.
var namePattern = regexp.MustCompile(`^(chain-(\d{6}|[1-9]\d{6,8})/(?:pieces/)?(\d{4}|[1-9]\d{4,8})-([\dT.]{19}Z)-[0-9a-f]{8})` +
	`(\.zst|\.json|\.pending|\.expired|\.verified|\.given-up|\.rolled-back|\.replaced)$`)

// Point is a restore point. Inside this package it also represents a piece, one part of a large full backup.
type Point struct {
	ID   string
	Time time.Time // when the data was captured, by the writer's clock
	Full bool
	Size int64 // bytes in the point's objects, including its pieces
	Err  error // why the point cannot be restored; nil if no problem is known
	Loss Loss  // data loss since the previous point, or ""

	chain, index int
	sizes        map[string]int64 // size of each existing object, by extension
	isPiece      bool
	pieces       chain // a full point's pieces; nil if it was written in one step
}

func newPoint(chain, index int, at time.Time) Point {
	at = at.UTC().Truncate(time.Millisecond)
	id := fmt.Sprintf("%s/%04d-%s-%08x", chainName(chain), index, at.Format(timeInID), rand.Uint32())
	return Point{ID: id, Time: at, Full: index == 0, chain: chain, index: index}
}

func newPiece(chain, index int, at time.Time) Point {
	p := newPoint(chain, index, at)
	return Point{ID: strings.Replace(p.ID, "/", "/"+piecesFolder, 1), Time: p.Time, chain: chain, index: index, isPiece: true}
}

func chainName(number int) string { return fmt.Sprintf("%s%06d", chainPrefix, number) }

// parseName returns the point that an object belongs to. ok is false if the name is not in our format.
func parseName(name string) (p Point, ext string, ok bool) {
	parts := namePattern.FindStringSubmatch(name)
	if parts == nil {
		return Point{}, "", false
	}
	chain, _ := strconv.Atoi(parts[2]) // namePattern has validated both numbers
	index, _ := strconv.Atoi(parts[3])
	at, err := time.Parse(timeInID, parts[4])
	isPiece := strings.Contains(name, piecesFolder)
	return Point{ID: parts[1], Time: at, Full: index == 0 && !isPiece, chain: chain, index: index, isPiece: isPiece}, parts[5], err == nil
}

func (p Point) Kind() string {
	if p.Full {
		return "full"
	}
	return "increment"
}

func (p Point) has(ext string) bool {
	_, ok := p.sizes[ext]
	return ok
}

// isUnfinished reports whether a point's objects are garbage, because the point was never committed or only its markers
// remain. An older release that deletes a point leaves behind the markers that it does not recognize.
func (p Point) isUnfinished() bool {
	isStrayMarker := len(p.names(p.markedLoss().ext(), verifiedExt)) == len(p.sizes)
	return isStrayMarker || (p.has(pendingExt) && !p.has(manifestExt))
}

// isBeingDeleted reports whether deletion of the point's chain has begun. The expired marker alone is not enough,
// because a mirror that does not replicate deletes keeps the marker next to an intact chain.
func (p Point) isBeingDeleted() bool {
	return p.has(expiredExt) && !(p.has(manifestExt) && p.has(dataExt))
}

// withPieces returns the points with their pieces, listing each point's pieces before the point.
func withPieces(points []Point) (all []Point) {
	for _, p := range points {
		all = append(append(all, p.pieces...), p)
	}
	return all
}

// names returns the names of the point's existing objects with the given extensions.
func (p Point) names(exts ...string) (names []string) {
	for _, ext := range exts {
		if p.has(ext) {
			names = append(names, p.ID+ext)
		}
	}
	return names
}

// chain is a full point followed by its increments, ordered by index. The type also holds the pieces of a full point.
type chain []Point

func (c chain) last() Point { return c[len(c)-1] }

func (c chain) number() int { return c[0].chain }

// size returns the total bytes of the chain's objects, excluding the pieces of its full point.
func (c chain) size() (size int64) {
	for _, p := range c {
		size += p.Size - p.pieces.size()
	}
	return size
}

// findMissing sets Err on each point that lacks an object, or that depends on a missing or incomplete point.
func (c chain) findMissing() {
	nextIndex := 0 // every lower index has a complete point
	var cause error
	for i, p := range c {
		switch {
		case !p.has(manifestExt):
			cause = missing(p.ID + manifestExt)
		case !p.has(dataExt):
			cause = missing(p.ID + dataExt)
		case p.pieces != nil && p.pieces.last().Err != nil:
			cause = p.pieces.last().Err
		case p.index <= nextIndex:
			nextIndex = p.index + 1
			cause = nil
		case cause == nil:
			cause = missing(fmt.Sprintf("%s/%04d-*", path.Dir(p.ID), nextIndex))
		}
		c[i].Err = cause
	}
}

// catalog describes a repository, using only the names and sizes from a listing.
type catalog struct {
	chains    []chain  // oldest first
	lastChain int      // the highest chain number in use, including garbage
	trash     []*trash // objects to delete, one entry per chain

	// pieces holds the saved parts of a full backup in progress, if lastChain has no restore point yet. Uncommitted
	// pieces go to pieceTrash instead of trash, because Fill may still be writing one.
	pieces     chain
	pieceTrash *trash
}

// trash lists objects to delete. The .pending and .expired markers must be deleted last, because without them the
// remaining objects would look like a corrupt restore point.
type trash struct{ garbage, markers []string }

// collectGarbage returns the live points, and adds the objects of unfinished points to t. If allGarbage is set, all points are
// garbage.
func (t *trash) collectGarbage(points []Point, allGarbage bool) (kept chain) {
	for _, p := range points {
		p.Loss = p.markedLoss()
		t.markers = append(t.markers, p.names(pendingExt, expiredExt)...)
		if allGarbage || p.isUnfinished() {
			t.garbage = append(t.garbage, p.names(manifestExt, dataExt, verifiedExt, p.Loss.ext())...)
		} else {
			kept = append(kept, p)
		}
	}
	return kept
}

// readCatalog lists the chains whose names start with prefix.
func readCatalog(ctx context.Context, store objstore.Store, prefix string) (*catalog, error) {
	objects, err := store.List(ctx, prefix)
	if err != nil {
		return nil, err
	}

	c := &catalog{pieceTrash: new(trash)}
	byChain := make(map[int][]Point)
	for _, p := range pointsOf(objects) {
		byChain[p.chain] = append(byChain[p.chain], p)
		c.lastChain = max(c.lastChain, p.chain)
	}
	for _, number := range slices.Sorted(maps.Keys(byChain)) {
		c.addChain(byChain[number])
	}
	return c, nil
}

// pointsOf groups the objects of a sorted listing by the restore point or piece that they belong to.
func pointsOf(objects []objstore.Object) (points []Point) {
	for _, object := range objects {
		p, ext, ok := parseName(object.Name)
		if !ok {
			continue
		}

		if len(points) == 0 || points[len(points)-1].ID != p.ID {
			p.sizes = make(map[string]int64)
			points = append(points, p)
		}
		last := &points[len(points)-1]
		last.sizes[ext] = object.Size
		last.Size += object.Size
	}
	return points
}

// addChain adds one chain to the catalog, given all its points and pieces.
func (c *catalog) addChain(all []Point) {
	// Sort numerically, because an index may outgrow its zero padding.
	slices.SortStableFunc(all, func(a, b Point) int { return cmp.Compare(a.index, b.index) })
	var points, pieces chain
	for _, p := range all {
		if p.isPiece {
			pieces = append(pieces, p)
		} else {
			points = append(points, p)
		}
	}

	unwanted := new(trash)
	c.trash = append(c.trash, unwanted)

	isExpired := slices.ContainsFunc(points, Point.isBeingDeleted)
	points = unwanted.collectGarbage(points, isExpired)
	if isFilling := points == nil && !isExpired && all[0].chain == c.lastChain; isFilling {
		c.pieces = c.pieceTrash.collectGarbage(pieces, false)
		c.pieces.findMissing()
		return
	}

	pieces = unwanted.collectGarbage(pieces, points == nil)
	if points == nil {
		return
	}
	pieces.findMissing()
	points[0].pieces = pieces
	points[0].Size += pieces.size()
	points.findMissing()
	c.chains = append(c.chains, points)
}
