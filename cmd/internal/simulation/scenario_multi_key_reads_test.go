package simulation

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/record"
)

func TestFailedCheckReturns412EvenIfAnotherKeyIsUnreachable(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Replicas = 1 })
		for _, name := range []string{"b", "c"} {
			c.start(name)
			c.join(name, "a")
		}
		c.awaitOneMap([]string{"a", "b", "c"})
		keys := c.openAccounts("k", "c", "b")
		c.kill("c")

		absent := fmt.Sprintf(`{"op":"check","key":%q,"if-none-match":"*"}`, keys[1])
		expectWords(c.t, describe(c.atomic("b", []string{getLine(keys[0]), absent})), "412 ")
	})
}

func TestBatchesWaitingForLockDoNotBlockOtherBatches(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.start("a")
		keys := c.openAccounts("k", "a", "a", "a")
		c.net.slow(100 * time.Microsecond)

		machine := c.net.listen(clientPrefix + "go")
		app := client.New("a:1")
		defer app.Close()
		private.Of(app).DialWith(func(ctx context.Context, _, address string) (net.Conn, error) { return machine.dial(ctx, address) })
		read := func(key string) error {
			ctx, cancel := context.WithTimeout(c.ctx, 300*time.Millisecond)
			defer cancel()
			for _, err := range app.Batch(ctx, slices.Values([]record.Operation{{Op: "get", Key: key}})) {
				if err != nil {
					return err
				}
			}
			return nil
		}

		defer c.pauseAfter(prepared, "a", transferOf(keys)).abandon()
		var waiters sync.WaitGroup
		defer waiters.Wait()
		for range 200 {
			waiters.Go(func() {
				for range 20 {
					_ = read(keys[1]) // it is locked
				}
			})
		}

		for range 100 {
			time.Sleep(47 * time.Millisecond)
			if err := read("other"); err != nil {
				c.t.Errorf("a batch of another key: %v", err)
			}
		}
	})
}
