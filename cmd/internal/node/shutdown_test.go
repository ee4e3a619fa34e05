package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// All nodes are told to stop while clients write. Some end first, and the others must not wait for the copies
// there.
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
