//go:build e2e

package limits_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// slowClient sends a request and then neither sends nor reads until the test ends.
func slowClient(t *testing.T, n *harness.Node, request string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", n.Address())
	must(t, err)
	t.Cleanup(func() { c.Close() })
	must(t, c.SetDeadline(time.Now().Add(30*time.Second)))
	_, err = io.WriteString(c, request)
	must(t, err)
	return c
}

// Chunked uploads have no Content-Length. Reserving the maximum value size for 16 of them would use up the memory
// budget for large values.
func TestSlowChunkedUploadsDoNotExhaustMemory(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	part := strings.Repeat("v", 100_000)
	for i := range 16 {
		slowClient(t, n, fmt.Sprintf("PUT /db/slow%d HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", i, len(part), part))
	}
	for range 3 {
		must(t, n.Put("k", strings.Repeat("v", 1<<20)))
	}
}

// Large values share a quarter of the memory limit, which in this test fits only one value.
func TestMemoryLimitBoundsConcurrentLargeValues(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Env: []string{"GOMEMLIMIT=64MiB"}})
	n.AwaitLog("the memory limit is too low")
	value := strings.Repeat("v", 16<<20)
	must(t, n.Put("k", value))
	slow := slowClient(t, n, "GET /db/k HTTP/1.1\r\nHost: x\r\n\r\n")
	_, err := io.ReadFull(slow, make([]byte, 1))
	must(t, err)
	resp, err := n.Do("GET", "/db/k", nil)
	harness.ExpectRejection(t, "a second large value", resp, err, 503)
	known, err := n.Do("GET", "/db/k", nil, "If-None-Match", "*")
	if err != nil || known.Status != 304 {
		t.Errorf("a client that has the value already got %v, %v; want 304", known.Status, err)
	}
	must(t, slow.Close())
	harness.Await(t, 20*time.Second, "the next client gets the value", func() error {
		if got, _, err := n.Get("k"); err != nil || got != value {
			return fmt.Errorf("%d bytes, %w", len(got), err)
		}
		return nil
	})
}

// A full node receives no writes and drops out of the in-sync sets. It must still learn of later deletes, or it would
// stay full for ever.
func TestFullNodeRecoversAfterDeletes(t *testing.T) {
	t.Parallel()
	full := harness.StartSpec(t, harness.Spec{Name: "peer1", Env: []string{"GOMEMLIMIT=256MiB"}}) // half of it is for records
	nodes := []*harness.Node{full, harness.Start(t, "peer2"), harness.Start(t, "peer3")}
	harness.JoinAll(t, nodes)

	value := strings.Repeat("x", 400_000)
	var keys []string
	put := func() {
		more := make([]string, 16)
		for i := range more {
			more[i] = fmt.Sprint("key", len(keys)+i)
		}
		keys = append(keys, more...)
		must(t, harness.EachKey(more, 8, func(_ int, key string) error { return nodes[1].Put(key, value) }))
	}

	harness.Await(t, time.Minute, "peer1 is full, and in no in-sync set", func() error {
		put()
		ring, err := nodes[1].Ring()
		if err == nil && ring.Replicas()["peer1"] > 0 {
			err = fmt.Errorf("after %d values it has %d replicas", len(keys), ring.Replicas()["peer1"])
		}
		return err
	})
	put()

	must(t, harness.EachKey(keys, 8, func(i int, key string) error {
		if i%8 == 0 {
			return nil
		}
		return nodes[1].Delete(key)
	}))
	harness.Await(t, time.Minute, "peer1 is ready", full.CheckReady)
	harness.AwaitSettled(t, nodes)
}
