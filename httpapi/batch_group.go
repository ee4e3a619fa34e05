package httpapi

import (
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition/kv"
)

// A group costs each replica an fsync, and the groups of a batch go one after another. So their size decides how fast
// a bulk load is. An ordinary group has what one read buffer holds, which every connection may take. A long request of
// writes makes large groups instead, of which a node has only a few at a time. Nobody waits for one: while they are
// all in use, groups are ordinary.

const (
	maxGroupLines      = 256
	maxLargeGroupLines = 1000
	// maxRefills is how often a large group fills the read buffer again. A request of the Go client then fits.
	maxRefills = 8
	// maxGatherTime ends the refills, so that a client on a slow link gets results as often as from ordinary groups.
	maxGatherTime = 100 * time.Millisecond
	// requestsPerLargeGroup is twice what a large group takes of Limits.Requests, so that they leave half to others.
	requestsPerLargeGroup = 128
)

// newLargeGroups returns the limit on the large groups of a node.
func newLargeGroups(limits kv.Limits) *semaphore.Weighted {
	return semaphore.NewWeighted(int64(limits.Requests / requestsPerLargeGroup))
}

// groupSize decides how far the current group of a batch may grow.
type groupSize struct {
	largeGroups *semaphore.Weighted // nil if the request makes only ordinary groups
	start       time.Time
	isLarge     bool // it holds one of largeGroups
	hasReads    bool // they need no fsync, and a primary limits the values that it returns for one group
	refills     int
}

// reset ends the current group, and starts the next.
func (g *groupSize) reset() {
	if g.isLarge {
		g.largeGroups.Release(1)
	}
	*g = groupSize{largeGroups: g.largeGroups, start: time.Now()}
}

// allowLine reports whether a group of so many lines may take another.
func (g *groupSize) allowLine(lines int) bool {
	return lines < maxGroupLines || (lines < maxLargeGroupLines && g.enlarge())
}

// allowRefill reports whether the group may wait for another buffer of lines.
func (g *groupSize) allowRefill() bool {
	g.refills++
	return g.refills <= maxRefills && time.Since(g.start) < maxGatherTime && g.enlarge()
}

func (g *groupSize) enlarge() bool {
	if g.largeGroups == nil || g.hasReads {
		return false
	}
	g.isLarge = g.isLarge || g.largeGroups.TryAcquire(1)
	return g.isLarge
}
