//go:build e2e

package sdk_test

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// These tests run pipelinedht/node with default options beside programs that its multiplexed calls could bypass or confuse.

func TestMocksAndTracersSeeEveryCallOfNodeByDefault(t *testing.T) {
	t.Parallel()
	harness.Need(t, "npm")
	global, err := exec.Command("npm", "root", "--global").Output()
	must(t, err)
	n := harness.Start(t, "peer1", "--partitions", "4")
	env := []string{"DHT_ADDR=" + n.Address(), "NODE_PATH=" + strings.TrimSpace(string(global))}

	for _, observer := range []string{"nock", "nock-14", "msw", "msw-2", "opentelemetry"} {
		t.Run(observer, func(t *testing.T) { runScript(t, packagedClients(t), env, "observers_test.mjs", observer) })
	}
}

// tcpBalancer sends all connections to the first node that is ready, so that a test knows which node has the multiplexed one.
const tcpBalancer = `
defaults
    mode tcp
    timeout connect 5s
    timeout client 75s
    timeout server 75s
listen dht
    bind :80
    balance first
    option redispatch 1
    option httpchk GET /readyz
    default-server check inter 500ms maxconn 1000
    server peer1 10.0.0.1:9876
    server peer2 10.0.0.2:9876`

func TestNodeBehindBalancerSurvivesFrozenNodeAndRollingRestart(t *testing.T) {
	t.Parallel()
	nginx, nginxSettings := webserver.Nginx.Documented(t)

	for name, c := range map[string]struct {
		server                   webserver.Server
		settings, path, language string
	}{
		"nginx": {nginx, nginxSettings, "/store", "node_http"},
		"TCP":   {webserver.HAProxy, tcpBalancer, "", muxLanguage},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := driverOf(t, c.language, nil)
			nodes := harness.DurableCluster(t, 3, "--partitions", "8")
			harness.AwaitSettled(t, nodes)
			settings := strings.ReplaceAll(c.settings, "10.0.0.2:9876", nodes[1].Address())
			dst := target{Nodes: []string{"http://" + c.server.Start(t, settings, nodes[0].Address()) + c.path}}
			awaitAdds := startCounting(t, d, dst)
			awaitAdds(20)

			must(t, nodes[0].Freeze())
			awaitAdds(20)
			must(t, nodes[0].Thaw())
			harness.AwaitSettled(t, nodes)

			for _, n := range nodes {
				awaitAdds(20)
				must(t, n.Stop())
				n.Restart()
				harness.AwaitSettled(t, nodes)
			}
			awaitAdds(20)
			if c.language == muxLanguage {
				awaitMuxCall(t, d)
			}
		})
	}
}

// startCounting starts four callers, which each keep adding to a counter of their own. The returned function waits until
// each has made further adds, and checks that none has failed, been lost or been applied twice.
func startCounting(t *testing.T, d *driver, dst target) (awaitAdds func(more int64)) {
	harness.Await(t, time.Minute, "the balancer listens", func() error {
		if _, end := d.do(t, dst, "get", args{"key": "k"}); end != "" {
			return errors.New(end)
		}
		return nil
	})

	var sums [4]atomic.Int64
	var failure atomic.Pointer[string]
	for i := range sums {
		c := d.start(t, dst, "count-up", args{"key": strconv.Itoa(i), "by": 1 << 30})
		go func() {
			for {
				select {
				case <-d.exited:
					return
				case line := <-c.lines:
					want := strconv.FormatInt(sums[i].Add(1), 10)
					if string(line.Value) != want {
						got := cmp.Or(line.End, new(string(line.Value)))
						failure.CompareAndSwap(nil, new(fmt.Sprintf("an add returned %s, want %s", *got, want)))
					}
				}
			}
		}()
	}

	return func(more int64) {
		t.Helper()
		for i := range sums {
			want := sums[i].Load() + more
			harness.Await(t, time.Minute, "a caller makes further adds", func() error {
				if text := failure.Load(); text != nil {
					t.Fatal(*text)
				}
				if got := sums[i].Load(); got < want {
					return fmt.Errorf("it has made %d, want %d", got, want)
				}
				return nil
			})
		}
	}
}
