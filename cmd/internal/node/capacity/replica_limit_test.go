package capacity

import (
	"slices"
	"testing"
	"time"
)

// runLimiter calls a limiter once a second, and returns each new limit. at gives the node's state.
func runLimiter(limit, seconds int, at func(second, limit int) occupancy) (limits []int) {
	var l replicaLimiter
	for second := range seconds {
		o := at(second, limit)
		o.repairReserve, o.typicalBytes = 1000, 100
		if next := l.next(limit, o, time.Unix(int64(second), 0)); next != limit {
			limit, limits = next, append(limits, next)
		}
	}
	return limits
}

func TestReplicaLimitIgnoresCompactions(t *testing.T) {
	limits := runLimiter(50, 3600, func(second, limit int) occupancy {
		return occupancy{placed: limit, headroom: []int64{-450, 300, 800, 0}[second/3%4]}
	})
	if len(limits) > 0 {
		t.Errorf("the limit became %v", limits)
	}
}

// The replicas move for ten minutes. Then an open view keeps their files for four more.
func TestReplicaLimitIsNotLoweredTwiceForSameSpaceShortage(t *testing.T) {
	for growth, want := range map[int64][]int{0: {44}, 600: {44, 38}} { // growth is the bytes that clients write in the meantime
		limits := runLimiter(100, 900, func(second, _ int) occupancy {
			o := occupancy{placed: 50, footprint: 5000, amplification: 1, headroom: -600}
			if second >= 600 {
				o.placed, o.footprint = 44, 4400
			}
			if second >= 700 {
				o.footprint, o.headroom = o.footprint+growth, o.headroom-growth
			}
			if second >= 840 {
				o.headroom += 600
			}
			return o
		})
		if !slices.Equal(limits, want) {
			t.Errorf("with %d new bytes the limit became %v, want %v", growth, limits, want)
		}
	}
}

// The next replica is far larger than the typical one.
func TestReplicaLimitIsRaisedLessOftenWhenNewReplicaDoesNotFit(t *testing.T) {
	limits := runLimiter(50, 3600, func(_, limit int) occupancy {
		return occupancy{placed: 50, pending: limit - 50, headroom: 150, chunkRejected: limit > 50}
	})
	if tries := len(limits) / 2; tries < 6 || tries > 12 {
		t.Errorf("%d tries in an hour: %v", tries, limits)
	}
}
