package node

import (
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// replicatingAfter observes the backlog of one replica for so many seconds, and returns what the status says then.
func replicatingAfter(seconds int, megabytesLeft func(second int) int) *Replicating {
	var meter backlogMeter
	report := new(ReplicaReport)
	m := &partition.Map{
		Peers: []partition.Peer{{ID: 1}, {ID: 2}},
		Table: []partition.Row{{Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1, 2}}},
	}
	for second := range seconds + 1 {
		report.Backlog = meter.observe(unsentBytes{{0, 2}: int64(megabytesLeft(second)) * 1e6}, m, time.Unix(int64(second), 0))
	}
	return replicatingOf(health.View{Map: m}, map[partition.NodeID]*NodeReport{1: {Replicas: report}, 2: {Replicas: new(ReplicaReport)}})
}

func TestBacklogEstimateFollowsBytesAndProgress(t *testing.T) {
	for _, c := range []struct {
		name    string
		seconds int
		left    func(second int) int
		want    Replicating
	}{
		{"it has just begun", 0, func(int) int { return 900 }, Replicating{1, 900e6, 0, false}},
		{"within one partition", 10, func(s int) int { return 900 - 10*s }, Replicating{1, 800e6, 81, false}},
		{"it has slowed down", 300, func(s int) int { return 9000 - s - 50*min(s, 100) }, Replicating{1, 3700e6, 3701, false}},
		{"it starts again and again", 45, func(s int) int { return 58 - 8*(s%7) }, Replicating{1, 34e6, 0, true}},
		{"a burst of writes has set it back", 12, func(s int) int { return 900 - 10*s + 100*min(s, 1) }, Replicating{1, 880e6, 89, false}},
		{"it goes on after an outage", 3610, func(s int) int { return 900 - 10*max(0, s-3600) }, Replicating{1, 800e6, 81, false}},
	} {
		if got := replicatingAfter(c.seconds, c.left); *got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, *got, c.want)
		}
	}
}

func TestBacklogIgnoresHandover(t *testing.T) {
	var meter backlogMeter
	m := &partition.Map{Table: []partition.Row{{InSync: []partition.NodeID{1, 2}}, {}, {}, {}}}
	meter.observe(unsentBytes{{0, 2}: 100 - workPerReplica, {1, 2}: 1000, {2, 2}: 5000}, m, time.Unix(0, 0))
	// Partition 0 is in sync now, 2 has another primary, and 3 has come from one.
	got := meter.observe(unsentBytes{{1, 2}: 900, {3, 2}: 300}, m, time.Unix(10, 0))
	if want := (Backlog{Replicas: 2, Bytes: 1200, Rate: 20}); *got != want {
		t.Errorf("got %+v, want %+v", *got, want)
	}
}

// expectAccurateEstimates compares what node a's status estimates with the simulated time until all is copied.
func (c *cluster) expectAccurateEstimates(what string) {
	c.t.Helper()
	var samples []Replicating // one a second
	for len(samples) < 120 {
		time.Sleep(time.Second)
		s := c.status("a")
		if s.Replicating == nil {
			break
		}
		samples = append(samples, *s.Replicating)
	}
	if len(samples) < 8 {
		c.t.Fatalf("%s: too quick to check the estimates: %v", what, samples)
	}
	var estimated, actual float64 // sums, because few partitions of unequal size make a single estimate noisy
	for i := 3; i < len(samples); i++ {
		estimated, actual = estimated+samples[i].SecondsLeft, actual+float64(len(samples)-i)
	}
	c.t.Logf("%s: the estimates are %.2f times the truth", what, estimated/actual)
	// The estimate errs on the long side, by up to 1.6 in a join: it cannot foresee that a handover shares out the work.
	if estimated < 0.7*actual || estimated > 2*actual {
		c.t.Errorf("%s: second by second, the status had %v", what, samples)
	}
	if first, later := samples[0].BytesLeft, samples[4].BytesLeft; later > first {
		c.t.Errorf("%s: the bytes left grew from %d to %d", what, first, later)
	}
}

func TestBacklogEstimateFollowsBusiestPrimary(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.partitions = 128
		for name, weight := range map[string]int{"a": 3, "b": 1, "c": 1, "d": 1} {
			c.start(name, func(cfg *Config) { cfg.Weight, cfg.BackgroundRate = weight, 64<<10 })
		}
		c.joinFirst([]string{"a", "b", "c"})
		c.configure("a", admin.SettingsChange{Replicas: 2})
		c.awaitReplicas("a", 2)
		c.fill(numbered("k", 500), 0)
		c.configure("a", admin.SettingsChange{Replicas: 3})
		c.expectAccurateEstimates("a third replica")

		joined := make(chan error, 1)
		go func() {
			_, err := c.tryJoin("d", "a")
			joined <- err
		}()
		c.expectAccurateEstimates("a join")
		errIs(t, <-joined, nil)
	})
}
