package repository

import (
	"slices"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/txn"
)

// A point is a true copy of its cluster, also of one that has just lost data. Backups must go on then, but the latest
// point is no longer the one to restore. So the first point after a loss has a marker. That is an empty object, which a
// listing shows, and which older releases ignore.

// Loss says why a point may lack data that the point before it has, though no client has deleted it.
type Loss string

// These are the extensions of the markers, and appear in the output of commands.
const (
	GivenUp    Loss = "given-up"    // partitions have restarted empty, or from a stale replica
	RolledBack Loss = "rolled-back" // nodes have started from old copies of their disks
	Replaced   Loss = "replaced"    // the point is of another cluster, as after a recovery
)

var losses = []Loss{GivenUp, RolledBack, Replaced}

func (l Loss) ext() string { return "." + string(l) }

// Clause says what has happened.
func (l Loss) Clause() string {
	switch l {
	case GivenUp:
		return "data was given up"
	case RolledBack:
		return "data was rolled back"
	}
	return "the cluster was replaced"
}

// markedLoss returns the Loss whose marker the point has, or "".
func (p Point) markedLoss() Loss {
	for _, loss := range losses {
		if p.has(loss.ext()) {
			return loss
		}
	}
	return ""
}

// lossBetween compares a cut with the previous point, which may be nil. It returns "" if it finds no loss.
func lossBetween(previous *manifest, cut *client.Cut) Loss {
	if previous == nil {
		return ""
	}
	if previous.Cluster != cut.Cluster {
		return Replaced
	}

	earlier, hasEarlier := txn.ParseCutPosition(previous.Position)
	later, hasLater := txn.ParseCutPosition(cut.Position)
	switch {
	case !hasEarlier || !hasLater:
		return ""
	case later.HasGivenUpSince(earlier):
		return GivenUp
	case later.IsBehind(earlier), cut.WhyFull == txn.WhyRolledBack:
		return RolledBack
	}
	return ""
}

// BeforeLoss returns the last whole point before the loss that points[i] records. ok is false if it records none, or no
// such point is left.
func BeforeLoss(points []Point, i int) (before Point, ok bool) {
	if points[i].Loss == "" {
		return Point{}, false
	}
	for _, p := range slices.Backward(points[:i]) {
		if p.Err == nil {
			return p, true
		}
	}
	return Point{}, false
}
