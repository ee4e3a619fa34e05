package node

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

// copyingAfter observes the backlog of one replica for so many seconds, and returns what the status says then.
func copyingAfter(seconds int, megabytesLeft func(second int) int) *Copying {
	var meter backlogMeter
	report := new(ReplicaReport)
	for second := range seconds + 1 {
		report.Backlog = meter.observe(Backlog{Replicas: 1, Bytes: int64(megabytesLeft(second)) * 1e6}, time.Unix(int64(second), 0))
	}
	m := &partition.Map{
		Peers: []partition.Peer{{ID: 1}, {ID: 2}},
		Table: []partition.Row{{Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1, 2}}},
	}
	return copyingOf(m, map[partition.NodeID]*NodeReport{1: {Replicas: report}, 2: {Replicas: new(ReplicaReport)}})
}

func TestTheTimeLeftFollowsBytesAndProgress(t *testing.T) {
	for _, c := range []struct {
		name    string
		seconds int
		left    func(second int) int
		want    Copying
	}{
		{"it has just begun", 0, func(int) int { return 900 }, Copying{1, 900e6, 0, false}},
		{"within one partition", 10, func(s int) int { return 900 - 10*s }, Copying{1, 800e6, 81, false}},
		{"it has slowed down", 300, func(s int) int { return 9000 - s - 50*min(s, 100) }, Copying{1, 3700e6, 3701, false}},
		{"it starts again and again", 45, func(s int) int { return 58 - 8*(s%7) }, Copying{1, 34e6, 0, true}},
		{"it goes on after an outage", 3610, func(s int) int { return 900 - 10*max(0, s-3600) }, Copying{1, 800e6, 81, false}},
	} {
		if got := copyingAfter(c.seconds, c.left); *got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, *got, c.want)
		}
	}
}
