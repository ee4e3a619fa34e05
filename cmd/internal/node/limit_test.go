package node

import (
	"slices"
	"testing"
	"time"
)

// runLimiter calls a limiter once a second, and returns each new limit. at gives the node's state.
func runLimiter(limit, seconds int, at func(second, limit int) occupancy) (limits []int) {
	var l limiter
	for second := range seconds {
		o := at(second, limit)
		o.repairReserve, o.typical = 1000, 100
		if next := l.next(limit, o, time.Unix(int64(second), 0)); next != limit {
			limit, limits = next, append(limits, next)
		}
	}
	return limits
}

func TestALimitDoesNotFollowEveryCompaction(t *testing.T) {
	limits := runLimiter(50, 3600, func(second, limit int) occupancy {
		return occupancy{holdings: holdings{placed: limit}, room: []int64{-450, 300, 800, 0}[second/3%4]}
	})
	if len(limits) > 0 {
		t.Errorf("the limit became %v", limits)
	}
}

func TestANodeShedsOnceWhileItsSpaceComesBack(t *testing.T) {
	limits := runLimiter(100, 3600, func(second, _ int) occupancy {
		switch {
		case second < 600: // the replicas move
			return occupancy{holdings: holdings{placed: 50}, room: -600}
		case second < 605: // the store deletes their files
			return occupancy{holdings: holdings{placed: 44}, room: -600}
		}
		return occupancy{holdings: holdings{placed: 44}}
	})
	if !slices.Equal(limits, []int{44}) {
		t.Errorf("the limit became %v, want 44", limits)
	}
}

// The next replica is far larger than the typical one.
func TestARaiseThatProvesWrongIsRetriedLessOften(t *testing.T) {
	limits := runLimiter(50, 3600, func(_, limit int) occupancy {
		return occupancy{holdings: holdings{placed: 50, pending: limit - 50}, room: 150, refused: limit > 50}
	})
	if tries := len(limits) / 2; tries < 6 || tries > 12 {
		t.Errorf("%d tries in an hour: %v", tries, limits)
	}
}
