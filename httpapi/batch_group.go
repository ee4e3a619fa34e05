package httpapi

import (
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition/kv"
)

// A batch executes its groups sequentially, and each group costs every replica an fsync, so the group size determines
// the speed of a bulk load. An ordinary group is limited to one read buffer, which every connection may use, and to
// maxGroupLines. A longer batch of writes uses large groups instead. A node allows only a few large groups at a time.
// When none is available, the batch uses an ordinary group instead of waiting.

const (
	maxGroupLines      = 256
	maxLargeGroupLines = 1000
	// maxRefills is how many times a large group may refill the read buffer. It is enough for a whole request from the
	// Go client.
	maxRefills = 8
	// maxGatherTime limits the time spent on refills, so that large groups do not delay the results of a client on a
	// slow link.
	maxGatherTime = 100 * time.Millisecond
	// requestsPerLargeGroup divides Limits.Requests to give the number of large groups that a node allows at a time. A
	// large group counts as about 64 requests, so large groups use at most half of that limit.
	requestsPerLargeGroup = 128
)

// newLargeGroups returns the semaphore that limits a node's concurrent large groups.
func newLargeGroups(limits kv.Limits) *semaphore.Weighted {
	return semaphore.NewWeighted(int64(limits.Requests / requestsPerLargeGroup))
}

// groupSize decides how far the current group of a batch may grow.
type groupSize struct {
	largeGroups *semaphore.Weighted // nil if the request makes only ordinary groups
	start       time.Time
	isLarge     bool // the group holds a permit from largeGroups
	// hasReads keeps the group small: reads need no fsync, and a primary limits the value bytes returned per group.
	hasReads bool
	refills  int
}

// reset ends the current group, and starts the next.
func (g *groupSize) reset() {
	if g.isLarge {
		g.largeGroups.Release(1)
	}
	*g = groupSize{largeGroups: g.largeGroups, start: time.Now()}
}

// allowLine reports whether a group with the given number of lines may grow by one.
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
