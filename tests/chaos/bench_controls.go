package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// control is a benchmark row that stresses the cluster without making any one machine faulty. It checks for false
// positives: the cluster should not bypass any node as slow.
type control struct {
	name string
	// run applies the stress until ctx is done, and returns a note for the results table.
	run func(ctx context.Context, c *cluster) (note string, err error)

	faultyDisks bool          // run the nodes on disks that can inject faults
	farZone     time.Duration // round-trip time to the last zone; 0 means no zones
	ballastMiB  int
	hasQuota    bool // limit each node to smallQuota, and reduce the load to match
}

const (
	smallQuota = 0.1 // CPUs
	// Under smallQuota, the call rate and background traffic are divided by these factors. The full load would saturate
	// every node.
	quotaRateDivisor    = 10
	quotaTrafficDivisor = 50
)

var controls = []control{
	{name: "saturation", run: saturate},
	{name: "all disks slow", run: slowAllDisks, faultyDisks: true},
	{name: "disks with bursts", run: burstAllDisks, faultyDisks: true},
	{name: "hot key under a CPU quota", run: floodKeyUnderQuota, hasQuota: true},
	{name: "a zone 50 ms away", run: leaveAlone, farZone: 50 * time.Millisecond},
	{name: "rebuilds", run: repeatTimed(rebuildLast), ballastMiB: 128},
	{name: "rolling restarts", run: repeatTimed(restartInTurn)},
}

// saturate writes through all nodes as fast as they respond.
func saturate(ctx context.Context, c *cluster) (string, error) {
	rate := flood(ctx, c, func(client, n int) call {
		return call{key: fmt.Sprintf("flood/%d-%d", client, n%benchKeys), size: smallValueSize}
	})
	return fmt.Sprintf("%.0f further PUTs a second", rate), nil
}

// floodKeyUnderQuota floods one key with reads, so that its primary uses up its CPU quota. A bypass would not help,
// because any other primary would be just as busy.
func floodKeyUnderQuota(ctx context.Context, c *cluster) (string, error) {
	const key = "hot"
	if err := c.members[0].Put(key, string(noise()[:largeValueSize])); err != nil {
		return "", err
	}
	for _, m := range c.members {
		if err := c.limitCPU(m, smallQuota); err != nil {
			return "", err
		}
	}

	rate := flood(ctx, c, func(int, int) call { return call{key: key} })
	return fmt.Sprintf("%.0f further GETs a second", rate), nil
}

// flood sends calls to all nodes as fast as they respond, and returns the successful calls per second.
func flood(ctx context.Context, c *cluster, next func(client, n int) call) float64 {
	const floodersPerNode = 48
	var clients sync.WaitGroup
	var succeeded atomic.Int64
	start := time.Now()
	for i := range floodersPerNode * len(c.members) {
		clients.Go(func() {
			for n := i; ctx.Err() == nil; n++ {
				if sendToNode(ctx, c.members[i%len(c.members)].Client, next(i, n)) == nil {
					succeeded.Add(1)
				}
			}
		})
	}

	clients.Wait()
	return float64(succeeded.Load()) / time.Since(start).Seconds()
}

func slowAllDisks(ctx context.Context, c *cluster) (string, error) {
	c.setDisks(slowSyncs)
	defer c.healDisks()
	<-ctx.Done()
	return "", nil
}

// burstAllDisks slows down each disk at random, independent times, to imitate noisy neighbours in a cloud.
func burstAllDisks(ctx context.Context, c *cluster) (string, error) {
	const (
		delay     = 80 * time.Millisecond
		length    = 6 * time.Second
		meanPause = 2*time.Minute - length
	)
	var disks sync.WaitGroup
	var bursts atomic.Int64
	for _, m := range c.members {
		disks.Go(func() {
			pause := rand.N(meanPause) // start at a random point between two bursts
			for notify.Sleep(ctx, pause) {
				bursts.Add(1)
				m.disk.Set(faultinject.SyncDelay(delay))
				notify.Sleep(ctx, length)
				m.disk.Heal()
				pause = meanPause/2 + rand.N(meanPause)
			}
		})
	}

	disks.Wait()
	return fmt.Sprintf("bursts: %d", bursts.Load()), nil
}

func leaveAlone(ctx context.Context, _ *cluster) (string, error) {
	<-ctx.Done()
	return "", nil
}

// repeatTimed returns a control that repeats an operator's procedure and reports its duration. It finishes the current
// round even if ctx is done.
func repeatTimed(procedure func(*cluster) error) func(context.Context, *cluster) (string, error) {
	const pause = 5 * time.Second
	return func(ctx context.Context, c *cluster) (string, error) {
		var rounds []time.Duration
		for len(rounds) == 0 || notify.Sleep(ctx, pause) {
			start := time.Now()
			if err := procedure(c); err != nil {
				return "", err
			}
			rounds = append(rounds, time.Since(start))
		}

		slices.Sort(rounds)
		median := rounds[len(rounds)/2]
		return fmt.Sprintf("rounds: %d, median %s s, longest %s s", len(rounds), seconds(median), seconds(slices.Max(rounds))), nil
	}
}

// rebuildLast replaces the last node by an empty one, and waits until it has all its replicas.
func rebuildLast(c *cluster) error {
	m := c.members[len(c.members)-1]
	c.kill(m)
	if err := os.RemoveAll(m.DataDir); err != nil {
		return err
	}
	if err := c.startUntilReadyz(m); err != nil {
		return err
	}
	return c.awaitSettled()
}

// restartInTurn restarts each node gracefully once the one before is ready, as Kubernetes does.
func restartInTurn(c *cluster) error {
	for _, m := range c.members {
		if err := c.stop(m); err != nil {
			return err
		}
		if err := c.startUntilReadyz(m); err != nil {
			return err
		}
	}
	return nil
}

// startUntilReadyz starts a stopped member, and waits until /readyz lets a load balancer use it.
func (c *cluster) startUntilReadyz(m *member) error {
	if err := m.launch(m.Port, joinFlags(contacts(c.healthy()...)...)...); err != nil {
		return err
	}
	if err := harness.PollEvery(50*time.Millisecond, settleTimeout, m.CheckReady); err != nil {
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	m.endFault()
	return nil
}
