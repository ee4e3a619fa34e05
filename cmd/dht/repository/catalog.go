package repository

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"time"

	"pipelinedht/cmd/dht/objstore"
)

// The extensions of a point's objects.
const (
	dataExt     = ".zst"
	manifestExt = ".json"
	pendingExt  = ".pending"
	expiredExt  = ".expired"
)

const (
	chainPrefix    = "chain-"
	maxChainNumber = 999_999_999 // as in namePattern
	timeInID       = "20060102T150405.000Z"
	// TimeFormat shows the time of a point in full, so that Find gives that point for it.
	TimeFormat = "2006-01-02T15:04:05.000Z07:00"
)

// namePattern matches an ID with its chain, index and time, and then the extension.
var namePattern = regexp.MustCompile(`^(chain-(\d{6}|[1-9]\d{6,8})/(\d{4})-([\dT.]{19}Z)-[0-9a-f]{8})` +
	`(\.zst|\.json|\.pending|\.expired|\.given-up|\.rolled-back|\.replaced)$`)

// Point is a restore point.
type Point struct {
	ID   string
	Time time.Time // of its cut, by the writer's clock
	Full bool
	Size int64 // of its own objects
	Err  error // why it cannot be restored, if that is known
	Loss Loss  // since the point before it, or ""

	chain, index int
	sizes        map[string]int64 // of the objects that exist, by extension
}

func newPoint(chain, index int, at time.Time) Point {
	at = at.UTC().Truncate(time.Millisecond)
	id := fmt.Sprintf("%s/%04d-%s-%08x", chainName(chain), index, at.Format(timeInID), rand.Uint32())
	return Point{ID: id, Time: at, Full: index == 0, chain: chain, index: index}
}

func chainName(number int) string { return fmt.Sprintf("%s%06d", chainPrefix, number) }

// parseName returns the point that an object belongs to, unless the object is not ours.
func parseName(name string) (p Point, ext string, ok bool) {
	parts := namePattern.FindStringSubmatch(name)
	if parts == nil {
		return Point{}, "", false
	}
	chain, _ := strconv.Atoi(parts[2]) // the pattern has checked both
	index, _ := strconv.Atoi(parts[3])
	at, err := time.Parse(timeInID, parts[4])
	return Point{ID: parts[1], Time: at, Full: index == 0, chain: chain, index: index}, parts[5], err == nil
}

// Kind returns "full" or "increment".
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

// names returns the names of those objects that exist.
func (p Point) names(exts ...string) (names []string) {
	for _, ext := range exts {
		if p.has(ext) {
			names = append(names, p.ID+ext)
		}
	}
	return names
}

// chain is the points with one chain number, by index. It is not empty.
type chain []Point

func (c chain) last() Point { return c[len(c)-1] }

func (c chain) size() (size int64) {
	for _, p := range c {
		size += p.Size
	}
	return size
}

// findMissing sets Err for the points that lack an object, or have no whole point to build on.
func (c chain) findMissing() {
	nextIndex := 0 // each index below it has a whole point
	var cause error
	for i, p := range c {
		switch {
		case !p.has(manifestExt):
			cause = missing(p.ID + manifestExt)
		case !p.has(dataExt):
			cause = missing(p.ID + dataExt)
		case p.index <= nextIndex:
			nextIndex, cause = p.index+1, nil
		case cause == nil:
			cause = missing(fmt.Sprintf("%s/%04d-*", chainName(p.chain), nextIndex))
		}
		c[i].Err = cause
	}
}

// catalog is what the names and sizes of a repository's objects tell.
type catalog struct {
	chains    []chain // oldest first
	lastChain int     // the highest number in use, garbage included
	// What the writer deletes: first the garbage, and then the markers that tell it from damage.
	garbage, markers []string
}

// readCatalog lists the chains whose names start with prefix.
func readCatalog(ctx context.Context, store objstore.Store, prefix string) (*catalog, error) {
	objects, err := store.List(ctx, prefix)
	if err != nil {
		return nil, err
	}
	var points []Point
	isExpired := make(map[int]bool)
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
		if ext == expiredExt {
			isExpired[p.chain] = true
		}
	}
	slices.SortStableFunc(points, func(a, b Point) int { return a.chain - b.chain }) // numbers may outgrow their padding

	c := new(catalog)
	for _, p := range points {
		c.add(p, isExpired[p.chain])
	}
	for _, chain := range c.chains {
		chain.findMissing()
	}
	return c, nil
}

func (c *catalog) add(p Point, isExpired bool) {
	c.lastChain = p.chain
	c.markers = append(c.markers, p.names(pendingExt, expiredExt)...)
	isUnfinished := p.has(pendingExt) && !p.has(manifestExt)
	p.Loss = p.markedLoss()
	isStrayMarker := p.Loss != "" && len(p.sizes) == 1 // an older release has deleted the rest
	newest := len(c.chains) - 1
	switch {
	case isExpired, isUnfinished, isStrayMarker:
		c.garbage = append(c.garbage, p.names(manifestExt, dataExt, p.Loss.ext())...)
	case newest >= 0 && c.chains[newest].last().chain == p.chain:
		c.chains[newest] = append(c.chains[newest], p)
	default:
		c.chains = append(c.chains, chain{p})
	}
}

// List returns the points, oldest first. It reads no object, so it finds missing objects but not damaged ones.
func List(ctx context.Context, store objstore.Store) ([]Point, error) {
	c, err := readCatalog(ctx, store, chainPrefix)
	if err == nil && slices.ContainsFunc(c.chains, func(c chain) bool { return c.last().Err != nil }) {
		// A listing is not atomic. It may have missed both the manifest and the marker of a point that was being committed.
		c, err = readCatalog(ctx, store, chainPrefix)
	}
	if err != nil {
		return nil, err
	}
	return slices.Concat(c.chains...), nil
}

// Find returns the last point at or before a time, or for the zero time the last of all. It does not pass over a damaged
// point: only the user can tell whether an older one will do.
func Find(points []Point, at time.Time) (Point, error) {
	if len(points) == 0 {
		return Point{}, errors.New("the repository has no restore point")
	}
	if at.IsZero() {
		return points[len(points)-1], nil
	}
	byTime := slices.SortedStableFunc(slices.Values(points), func(a, b Point) int { return a.Time.Compare(b.Time) }) // clocks step back
	for _, p := range slices.Backward(byTime) {
		if !p.Time.After(at) {
			return p, nil
		}
	}
	return Point{}, fmt.Errorf("there is no restore point at or before %s: the first is of %s",
		at.UTC().Format(TimeFormat), byTime[0].Time.Format(TimeFormat))
}
