package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition/lincheck"
)

// batchesToLearnRoutes is how many batches a Go client needs before it splits them by primary.
const batchesToLearnRoutes = 120

func getAll(ctx context.Context, c *client.Client, keys ...string) (results []record.Answer, err error) {
	var gets []record.Operation
	for _, key := range keys {
		gets = append(gets, record.Operation{Op: "get", Key: key})
	}
	for result, err := range c.Batch(ctx, slices.Values(gets)) {
		if err != nil {
			return results, err
		}
		results = append(results, result)
	}
	return results, nil
}

// readBatches adds the batches of a nearly idle Go client, which splits them, to the linearizability history.
func (a *apps) readBatches() {
	const caller, batchesPerKeySet = 690_000, 16
	c := a.newClient(a.addresses(0, a.world.nodes)...)
	r := a.world.random("batches")
	history := a.load.history
	tag := func(version uint64) string {
		if version == 0 {
			return ""
		}
		return fmt.Sprintf(`"%d"`, version)
	}

	a.load.spawn(func() {
		for range batchesToLearnRoutes {
			_, _ = getAll(a.load.ctx, c, "batch/warm-up")
		}

		for n := 0; a.load.next(r, time.Second); n++ {
			ctx, cancel := timeout(5 * time.Second)
			keys := numbered(fmt.Sprintf("batch/%d-", n/batchesPerKeySet), 5)

			write := lincheck.Input{Kind: lincheck.Write, Key: oneOf(r, keys...), Value: fmt.Sprint("value ", n)}
			called := history.Now()
			version, err := c.Put(ctx, write.Key, []byte(write.Value), client.PutOptions{})
			if !errors.Is(err, client.ErrNotDone) {
				history.Record(caller, write, lincheck.Output{Unknown: err != nil, Tag: tag(uint64(version))}, called)
			}

			called = history.Now()
			results, _ := getAll(ctx, c, keys...)
			for i, result := range results {
				if result.Line == 0 {
					out := lincheck.Output{Found: !result.Missing, Value: string(result.Value), Tag: tag(uint64(result.Version))}
					history.Record(caller+1+i, lincheck.Input{Kind: lincheck.Read, Key: keys[i]}, out, called)
				}
			}
			cancel()
		}
	})
}
