package simulation

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/harness"
)

// All nodes are stopped while clients write. Some finish first, and the others must not wait for the replicas there.
func TestShutdownOfAllNodesUnderLoadIsFast(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 5)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.awaitOneMap(names)
		c.awaitVoters(names)

		client := http.Client{Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, to string) (net.Conn, error) {
				return c.net.listen("client:1").dial(ctx, to)
			},
		}}

		stopped := make(chan struct{})
		for i := range 5 {
			c.tasks.Go(func() {
				for n := 0; ; n++ {
					select {
					case <-stopped:
						return
					case <-time.After(10 * time.Millisecond):
					}
					url := fmt.Sprintf("http://%s:1/db/%d-%d", names[(i+n)%len(names)], i, n)
					if resp, err := client.Post(url, "text/plain", strings.NewReader("v")); err == nil {
						resp.Body.Close()
					}
				}
			})
		}

		start := time.Now()
		inTurn(50*time.Millisecond, (*machines).stop)(m, names)
		close(stopped)
		if took := time.Since(start); took > stopTimeout/2 {
			t.Errorf("the nodes took %v to stop", took)
		}
	})
}

// After SIGTERM a load balancer needs some time to see that /readyz fails. Until then it sends clients, and they
// must be served.
func TestShutdownFailsReadyzAndServesKeysWhileDraining(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster(abc...)
		c.awaitOneMap(abc)
		c.awaitVoters(abc)
		client := c.client("a")
		expectReadyz := func(want int) {
			c.t.Helper()
			if resp, err := client.Do("GET", "/readyz", nil); resp.Status != want {
				c.t.Fatalf("/readyz: got %d %q, %v; want %d", resp.Status, resp.Body, err, want)
			}
		}
		expectReadyz(http.StatusOK)

		n, closed := c.take("a"), make(chan error, 1)
		c.tasks.Go(func() {
			ctx, cancel := timeout(stopTimeout)
			defer cancel()
			closed <- n.Close(ctx)
		})
		synctest.Wait()
		keys, value := c.keyOfEach(), ""
		for i := range 5 { // 0 to 400 ms of the 500 that the node drains
			expectReadyz(http.StatusServiceUnavailable)
			value = fmt.Sprint("round ", i)
			for _, key := range keys {
				harness.Must(c.t, client.Put(key, value))
				if got, _, err := client.Get(key); err != nil || got != value {
					c.t.Fatalf("GET %s while draining: got %q, %v; want %q", key, got, err, value)
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
		harness.Must(c.t, <-closed)
		for _, key := range keys {
			if got, _, err := c.client("b").Get(key); err != nil || got != value {
				c.t.Errorf("GET %s after the stop: got %q, %v; want %q", key, got, err, value)
			}
		}
	})
}

func TestShutdownSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.formCluster(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			ctx, cancel := timeout(stopTimeout)
			defer cancel()
			m.c.take("d").Close(ctx) // it may be killed meanwhile, so any error is fine
		},
		after: func(m *machines) { m.expectCluster(data, all...) },
	}.run(t, fixedRole("the node", "d"), leaderRole(all[:3]...), fixedRole("a follower", "a"), fixedRole("everybody", all...))
}
