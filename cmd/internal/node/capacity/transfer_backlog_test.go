package capacity

import (
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// replicatingAfter observes the backlog of one replica for so many seconds, and returns what the status says then.
func replicatingAfter(seconds int, megabytesLeft func(second int) int) *status.Replicating {
	var meter backlogMeter
	report := new(status.ReplicaReport)
	m := &partition.Map{
		Peers: []partition.Peer{{ID: 1}, {ID: 2}},
		Rows:  []partition.Row{{Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1, 2}}},
	}
	for second := range seconds + 1 {
		report.Backlog = meter.observe(unsentBytes{{0, 2}: int64(megabytesLeft(second)) * 1e6}, m, time.Unix(int64(second), 0))
	}
	return SumBacklogs(health.View{Map: m}, map[partition.NodeID]*status.NodeReport{1: {Replicas: report}, 2: {Replicas: new(status.ReplicaReport)}})
}

func TestTimeLeftIsEstimatedFromRecentTransferRate(t *testing.T) {
	for _, c := range []struct {
		name    string
		seconds int
		left    func(second int) int
		want    status.Replicating
	}{
		{"it has just begun", 0, func(int) int { return 900 }, status.Replicating{Replicas: 1, BytesLeft: 900e6}},
		{"within one partition", 10, func(s int) int { return 900 - 10*s }, status.Replicating{Replicas: 1, BytesLeft: 800e6, SecondsLeft: 81}},
		{"it has slowed down", 300, func(s int) int { return 9000 - s - 50*min(s, 100) }, status.Replicating{Replicas: 1, BytesLeft: 3700e6, SecondsLeft: 3701}},
		{"it starts again and again", 45, func(s int) int { return 58 - 8*(s%7) }, status.Replicating{Replicas: 1, BytesLeft: 34e6, Stalled: true}},
		{"a burst of writes has set it back", 12, func(s int) int { return 900 - 10*s + 100*min(s, 1) }, status.Replicating{Replicas: 1, BytesLeft: 880e6, SecondsLeft: 89}},
		{"it goes on after an outage", 3610, func(s int) int { return 900 - 10*max(0, s-3600) }, status.Replicating{Replicas: 1, BytesLeft: 800e6, SecondsLeft: 81}},
	} {
		if got := replicatingAfter(c.seconds, c.left); *got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, *got, c.want)
		}
	}
}

func TestChangeOfPrimaryDoesNotCountAsTransferProgress(t *testing.T) {
	var meter backlogMeter
	m := &partition.Map{Rows: []partition.Row{{InSync: []partition.NodeID{1, 2}}, {}, {}, {}}}
	meter.observe(unsentBytes{{0, 2}: 100 - workPerReplica, {1, 2}: 1000, {2, 2}: 5000}, m, time.Unix(0, 0))
	// Partition 0 is now in sync, 2 was handed to another primary, and 3 was handed to this node.
	got := meter.observe(unsentBytes{{1, 2}: 900, {3, 2}: 300}, m, time.Unix(10, 0))
	if want := (status.Backlog{Replicas: 2, Bytes: 1200, Rate: 20}); *got != want {
		t.Errorf("got %+v, want %+v", *got, want)
	}
}

func TestPrimaryThatWaitsForUrgentRepairIsNotReportedAsStalled(t *testing.T) {
	reports := map[partition.NodeID]*status.NodeReport{
		1: {Replicas: &status.ReplicaReport{Backlog: &status.Backlog{Replicas: 1, Bytes: 1000, Rate: 10}}},
		2: {Replicas: &status.ReplicaReport{Backlog: &status.Backlog{Replicas: 1, Bytes: 1000, Stalled: true}}},
	}
	for minInSync, want := range map[int]bool{1: true, 2: false} {
		m := &partition.Map{Peers: []partition.Peer{{ID: 1}, {ID: 2}}, Rows: []partition.Row{
			{Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1, 2}, MinInSync: minInSync},
			{Primary: 2, InSync: []partition.NodeID{2}, Target: []partition.NodeID{2, 1}, MinInSync: 1},
		}}
		if got := SumBacklogs(health.View{Map: m}, reports); got.Stalled != want {
			t.Errorf("with a minimum of %d: got %+v, want stalled: %v", minInSync, *got, want)
		}
	}
}
