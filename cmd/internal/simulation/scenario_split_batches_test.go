package simulation

import (
	"context"
	"math/rand/v2"
	"net"
	"reflect"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
)

func TestSplitBatchSavesRoundTripAndSurvivesFrozenPrimary(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		const roundTrip = 2 * time.Millisecond
		c.startCluster("a", "b", "c")
		keys := append(c.openAccounts("k", "c", "a", "b", "c"), "missing")
		c.net.mu.Lock()
		c.net.transit = func(route, *rand.Rand) time.Duration { return roundTrip / 2 }
		c.net.mu.Unlock()

		machine := c.net.listen(appAddress)
		whole, split := client.New("a:1"), client.New("a:1", "b:1", "c:1")
		for _, app := range []*client.Client{whole, split} {
			defer app.Close()
			app.Token = "unused" // without TLS, a token restricts a client to the addresses that it was given
			private.Of(app).DialWith(func(ctx context.Context, _, address string) (net.Conn, error) { return machine.dial(ctx, address) })
		}

		want, _ := getAll(c.ctx, whole, keys...)
		read := func(app *client.Client) (roundTrips int) {
			start := time.Now()
			if got, err := getAll(c.ctx, app, keys...); err != nil || !reflect.DeepEqual(got, want) {
				c.t.Errorf("%v got %+v and %v, want %+v", app, got, err, want)
			}
			return int(time.Since(start) / roundTrip)
		}
		for range batchesToLearnRoutes {
			read(split)
		}
		if s, w := read(split), read(whole); s != 1 || w != 2 {
			c.t.Errorf("the split batch took %d round trips and the whole batch %d, want 1 and 2", s, w)
		}

		for _, other := range []string{"a:1", "b:1", appAddress} {
			defer c.net.stall("c:1", other)()
		}
		unsplit := background(c, func() int { return read(whole) })
		if s, w := read(split), <-unsplit; s > w {
			c.t.Errorf("with a frozen primary, the split batch took %d round trips and the whole batch %d", s, w)
		}
	})
}
