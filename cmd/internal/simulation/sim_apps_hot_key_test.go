package simulation

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// purchase returns a transaction that writes the hot key "stock". That key sorts last, so the transaction locks it with
// an intent (a provisional write), unless world.hotKeyDecides is set.
func purchase(buyer int) []record.Operation {
	return []record.Operation{
		{Key: fmt.Sprint("buyer/", buyer), Value: []byte("v")},
		{Key: "stock", Value: []byte("v")},
	}
}

// overloadHotKey starts enough concurrent transactions on one key that each waits in its queue for seconds.
func (a *apps) overloadHotKey(c *client.Client) {
	const callers, length = 100, 15 * time.Second
	end := time.Now().Add(length)
	for i := range callers {
		writes := purchase(i)
		a.load.spawn(func() {
			time.Sleep(time.Duration(i) * length / callers / 4) // ramp up, so the client sees normal latency first
			for time.Now().Before(end) && a.load.sleep(workInterval) {
				if _, err := c.Atomic(a.load.c.ctx, writes); err != nil {
					a.failUnlessExplained(err, delaysWrites)
				}
			}
		})
	}
}

// contendWithDeadlines sends transactions with short deadlines to one key from thirty clients, starting during the faults.
// After the faults, the key's queue must drain instead of staying full of timed-out calls.
func (a *apps) contendWithDeadlines() {
	const programs, interval, deadline, aftermath = 30, 333 * time.Millisecond, time.Second, 20 * time.Second
	if !a.world.buyers {
		return
	}

	var all sync.WaitGroup
	var succeeded atomic.Int32 // consecutive successes since the workload halted
	var isOver atomic.Bool
	for i := range programs {
		c := a.newClient(a.addresses(i, a.world.nodes)...)
		all.Add(1)
		a.load.c.tasks.Go(func() {
			defer all.Done()
			a.load.sleep(a.world.length - 5*time.Second + time.Duration(i)*interval/programs)
			for ticks := time.Tick(interval); !isOver.Load() && a.load.c.ctx.Err() == nil; <-ticks {
				ctx, cancel := timeout(deadline)
				_, err := c.Atomic(ctx, purchase(i))
				cancel()

				if err != nil || a.load.ctx.Err() == nil {
					succeeded.Store(0)
				} else if succeeded.Add(1) == 3*programs {
					isOver.Store(true)
				}
			}
		})
	}

	a.assertAtEnd(func() error {
		giveUp := time.AfterFunc(aftermath, func() { isOver.Store(true) })
		all.Wait()
		if !giveUp.Stop() {
			return fmt.Errorf("calls on a hot key still fail %v after the faults", aftermath)
		}
		return nil
	})
}
