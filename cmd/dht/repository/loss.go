package repository

import (
	"slices"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/txn"
)

// Backups continue after a cluster has lost data, so later points lack that data too, and the user should restore an
// earlier point. To show this, the first point after a loss gets a marker. The marker is an empty object, so it is
// visible in a listing, and older releases ignore it.

// Loss is a kind of data loss that the cluster may have suffered between two consecutive restore points.
type Loss string

// The kinds of Loss. The values are the markers' file extensions, and also appear in command output.
const (
	GivenUp    Loss = "given-up"    // partitions have restarted empty, or from a stale replica
	RolledBack Loss = "rolled-back" // nodes have started from old copies of their disks
	Replaced   Loss = "replaced"    // the cluster ID has changed, as after a recovery
)

var losses = []Loss{GivenUp, RolledBack, Replaced}

func (l Loss) ext() string { return "." + string(l) }

// Clause describes the loss, for use in a message.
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

// lossBetween detects data loss between the previous restore point, which may be nil, and the cluster's state at cut.
// It returns "" if it finds no loss.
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
	case later.IsBehind(earlier), cut.RolledBack:
		return RolledBack
	}
	return ""
}

// BeforeLoss returns the last restorable point before points[i], if points[i] is marked with a Loss. ok is false if it
// is not marked, or no such point remains.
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
