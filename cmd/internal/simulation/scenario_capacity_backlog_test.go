package simulation

import (
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/admin"
)

// expectAccurateEstimates compares what node a's status estimates with the simulated time until all is copied.
func (c *cluster) expectAccurateEstimates(what string) {
	c.t.Helper()
	var samples []status.Replicating // one a second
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

func TestTransferTimeEstimateIsAccurateWithUnequalNodeWeights(t *testing.T) {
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
