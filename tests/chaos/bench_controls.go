package chaos

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

// control is a row of the benchmark in which no machine is sick, so none may be bypassed.
type control struct {
	name string
	// run keeps up the condition until ctx is done, and returns a note for the table.
	run func(ctx context.Context, c *cluster) (note string, err error)

	faultyDisks bool          // as in shape
	farZone     time.Duration // as in shape
	ballastMiB  int
}

var controls = []control{
	{name: "saturation", run: saturate},
	{name: "all disks slow", run: slowAllDisks, faultyDisks: true},
	{name: "a zone 50 ms away", run: leaveAlone, farZone: 50 * time.Millisecond},
	{name: "rebuilds", run: repeatTimed(rebuildLast), ballastMiB: 128},
	{name: "rolling restarts", run: repeatTimed(restartInTurn)},
}

// saturate writes through all nodes as fast as they respond.
func saturate(ctx context.Context, c *cluster) (string, error) {
	const writersPerNode = 48
	var writers sync.WaitGroup
	var written atomic.Int64
	start := time.Now()
	for i := range writersPerNode * len(c.members) {
		writers.Go(func() {
			for n := i; ctx.Err() == nil; n++ {
				put := call{key: fmt.Sprintf("flood/%d-%d", i, n%benchKeys), size: smallValueSize}
				if sendToNode(ctx, c.members[i%len(c.members)].Client, put) == nil {
					written.Add(1)
				}
			}
		})
	}

	writers.Wait()
	return fmt.Sprintf("%.0f further PUTs a second", float64(written.Load())/time.Since(start).Seconds()), nil
}

func slowAllDisks(ctx context.Context, c *cluster) (string, error) {
	for _, m := range c.members {
		m.disk.set(slowSyncs)
		defer m.disk.heal()
	}
	<-ctx.Done()
	return "", nil
}

func leaveAlone(ctx context.Context, _ *cluster) (string, error) {
	<-ctx.Done()
	return "", nil
}

// repeatTimed repeats an operator's procedure, and notes how long it takes. The last round runs to its end.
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
