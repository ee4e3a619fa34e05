//go:build e2e

package limits_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// expectWithinLimit checks that a node is alive, and has never exceeded its memory limit by more than a fifth.
func expectWithinLimit(t *testing.T, n *harness.Node, limitMiB int) {
	t.Helper()
	if peak := peakMiB(n.PID()); peak == 0 || peak > limitMiB*6/5 {
		t.Errorf("%s took %d MiB (0: it has exited), its limit is %d", n.Name, peak, limitMiB)
	}
}

// slowReaders is a scenario in which clients request values of the maximum size and do not read them.
type slowReaders struct {
	limit           int // of each process, in MiB
	nodes           int // clients use the last one, which forwards some of the keys
	values, readers int
}

// run checks that each reader gets the value or a 503, that other clients are served meanwhile, and that no process
// exceeds its limit by more than a fifth.
func (c slowReaders) run(t *testing.T) {
	t.Parallel()
	var nodes []*harness.Node
	for i := range c.nodes {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{
			Name: fmt.Sprint("peer", i+1), Durable: true, Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", c.limit)},
			Args: []string{"--replicas", "1"},
		}))
		if i > 0 {
			must(t, nodes[i].Join(nodes[0].Contact()))
		}
	}

	gateway := nodes[len(nodes)-1]
	values := make([]string, c.values)
	for i := range values {
		value := make([]byte, 16<<20)
		rand.NewChaCha8([32]byte{byte(i)}).Read(value)
		values[i] = string(value)
		retryWhileBusy(t, func() error { return gateway.Put(fmt.Sprint("large", i), values[i]) })
	}

	readers := make([]net.Conn, c.readers)
	for i := range readers {
		readers[i] = slowClient(t, gateway, fmt.Sprintf("GET /db/large%d HTTP/1.1\r\nHost: x\r\n\r\n", i%c.values))
		must(t, readers[i].(*net.TCPConn).SetReadBuffer(64<<10))
	}

	served := 0
	for _, reader := range readers {
		begin := make([]byte, len("HTTP/1.1 200"))
		_, err := io.ReadFull(reader, begin)
		must(t, err)
		switch string(begin) {
		case "HTTP/1.1 200":
			served++
		case "HTTP/1.1 503":
		default:
			t.Errorf("a reader got %q, want 200 or 503", begin)
		}
	}
	if served == 0 || served == c.readers {
		t.Errorf("%d of %d readers were served, want some", served, c.readers)
	}

	for _, n := range nodes {
		must(t, n.Put("small", n.Name))
		if got, _, err := n.Get("small"); err != nil || got != n.Name {
			t.Errorf("%s, while others read: %q, %v", n.Name, got, err)
		}
	}

	for _, reader := range readers {
		must(t, reader.Close())
	}
	for i, value := range values {
		retryWhileBusy(t, func() error {
			got, _, err := gateway.Get(fmt.Sprint("large", i))
			if err == nil && got != value {
				err = harness.Permanent(fmt.Errorf("value %d: got %d bytes, which are others", i, len(got)))
			}
			return err
		})
	}

	for _, n := range nodes {
		expectWithinLimit(t, n, c.limit)
	}
}

// retryWhileBusy retries a request for as long as it gets 503 with Retry-After.
func retryWhileBusy(t *testing.T, request func() error) {
	t.Helper()
	must(t, harness.Poll(time.Minute, func() error {
		err := request()
		var statusErr *harness.StatusError
		if err == nil || errors.As(err, &statusErr) && statusErr.Status == 503 && statusErr.Header.Get("Retry-After") != "" {
			return err
		}
		return harness.Permanent(err)
	}))
}

func TestMemoryLimitHoldsWithSlowReaders(t *testing.T) {
	cases := []slowReaders{
		{limit: 256, nodes: 1, values: 12, readers: 150},
		{limit: 512, nodes: 1, values: 20, readers: 150},
		{limit: 256, nodes: 2, values: 12, readers: 100},
	}
	for _, c := range cases {
		t.Run(fmt.Sprintf("%d MiB, %d nodes", c.limit, c.nodes), c.run)
	}
}

// The test reads values of one size after another, so each size evicts the previous size from the caches. The total
// exceeds the memory limit.
func TestMemoryLimitHoldsWithReadsOfMixedSizes(t *testing.T) {
	const limit, callers = 128, 32
	n := harness.StartSpec(t, harness.Spec{
		Name: "peer1", Durable: true, Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", limit)}, Args: []string{"--max-value", "1MiB"},
	})

	for _, c := range []struct{ keys, valueBytes int }{{10_000, 10}, {35_000, 4000}, {1000, 20_000}, {15_000, 1000}} {
		value := strings.Repeat("v", c.valueBytes)
		keys := harness.NumberedPairs(fmt.Sprint(c.valueBytes, "/"), c.keys).Keys()
		must(t, harness.EachKey(keys, callers, func(_ int, key string) error { return n.Put(key, key+value) }))
		must(t, harness.EachKey(keys, callers, func(_ int, key string) error {
			got, _, err := n.Get(key)
			if err == nil && got != key+value {
				return fmt.Errorf("got another value, of %d bytes", len(got))
			}
			return err
		}))
	}

	expectWithinLimit(t, n, limit)
}

// An in-memory node rejects writes before its process would be killed, and accepts them again after deletes.
func TestMemoryLimitRejectsWritesBeforeOOM(t *testing.T) {
	t.Parallel()
	const limit = 128
	n := harness.StartSpec(t, harness.Spec{
		Name: "peer1", Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", limit)}, Args: []string{"--max-value", "1MiB"},
	})
	value := strings.Repeat("v", 1<<20)
	stored := 0
	for ; stored < limit; stored++ {
		if resp, err := n.Do("PUT", fmt.Sprint("/db/", stored), []byte(value)); err != nil {
			harness.ExpectRejection(t, "a value for which there is no memory", resp, err, 503)
			break
		}
	}
	if stored < limit/4 || stored == limit {
		t.Errorf("%d MiB were taken of a limit of %d, want about half", stored, limit)
	}
	if err := n.CheckReady(); err != nil {
		t.Errorf("no other node is better off, but the full one is not ready: %v", err)
	}
	if got, _, err := n.Get("0"); err != nil || got != value {
		t.Errorf("a value that is there: %d bytes, %v", len(got), err)
	}
	expectWithinLimit(t, n, limit)
	harness.ClearKeys(t, n)
	must(t, harness.Poll(time.Minute, func() error { return n.Put("again", value) }))
}

// TestMemoryLimitHoldsWithStalledClients has thousands of clients that start a request and then neither send
// nor read. Any permission is enough to do that.
func TestMemoryLimitHoldsWithStalledClients(t *testing.T) {
	const limit = 128
	for _, c := range []struct {
		name, request string
		clients       int
	}{
		{"watches", "GET /db?watch HTTP/1.1\r\nHost: x\r\n\r\n", 2000},
		{"listings", "GET /db?values HTTP/1.1\r\nHost: x\r\n\r\n", 4000},
		{"batches", "POST /db HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-ndjson\r\nContent-Length: 99999999\r\n\r\n" +
			`{"op":"get","key":"` + strings.Repeat("k", 60_000), 4000},
		{"long polls", "GET /db/none HTTP/1.1\r\nHost: x\r\nPrefer: wait=60\r\n\r\n", 8000},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := harness.StartSpec(t, harness.Spec{
				Name: "peer1", Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", limit)}, Args: []string{"--max-value", "1MiB"},
			})
			value := strings.Repeat("v", 1000)
			harness.Load(t, harness.NumberedPairs(value, 1000), n)

			var crowd []net.Conn
			for range c.clients {
				nc, err := net.Dial("tcp", n.Address())
				must(t, err)
				must(t, nc.(*net.TCPConn).SetReadBuffer(4<<10))
				io.WriteString(nc, c.request) // may fail if the node has evicted the connection
				crowd = append(crowd, nc)
			}
			for _, nc := range crowd {
				nc.Close()
			}

			harness.Await(t, 30*time.Second, "others are served", func() error { return n.Put("k", value) })
			expectWithinLimit(t, n, limit)
		})
	}
}

// Watches on the same prefix share a changefeed, whose cost per watch is highest with just two watches. So each prefix
// gets two, one of which stalls, and every write matches every prefix.
func TestMemoryLimitHoldsWithManySharedWatches(t *testing.T) {
	const limit, prefixes = 128, 500
	n := harness.StartSpec(t, harness.Spec{
		Name: "peer1", Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", limit)}, Args: []string{"--max-value", "1MiB"},
	})
	key := strings.Repeat("k", prefixes)
	watches := 0
	for ; watches < 2*prefixes; watches++ {
		resp, err := http.Get("http://" + n.Address() + "/db?watch&since=now&prefix=" + key[:1+watches/2])
		must(t, err)
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusServiceUnavailable {
			break
		}
		if watches%2 == 0 {
			go io.Copy(io.Discard, resp.Body)
		}
	}

	value := strings.Repeat("v", 3000)
	for i := range soak.Size(200, 1000) {
		must(t, n.Put(fmt.Sprint(key, i), value))
	}

	t.Logf("%d watches", watches)
	expectWithinLimit(t, n, limit)
}

// TestDeletesReclaimMemory deletes most values of an in-memory node. Both its resident size and the size in its
// status must shrink.
func TestDeletesReclaimMemory(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	const valueBytes, mib = 8000, 1 << 20
	keys := harness.NumberedPairs("key", soak.Size(15_000, 25_000)).Keys()
	value := strings.Repeat("x", valueBytes)
	must(t, harness.EachKey(keys, 8, func(_ int, key string) error { return n.Put(key, value) }))

	must(t, harness.EachKey(keys, 8, func(i int, key string) error {
		if i%100 == 0 { // survivors fragment the memory
			return nil
		}
		return n.Delete(key)
	}))

	all := int64(len(keys) * valueBytes)
	harness.Await(t, time.Minute, "the memory is released", func() error {
		var status struct {
			Nodes []struct{ Stored int64 }
		}
		if err := n.JSON("/dht/status", &status); err != nil {
			return err
		}

		statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.PID()))
		if err != nil {
			return err
		}
		var virtual, resident, shared int64 // in pages
		if _, err := fmt.Sscan(string(statm), &virtual, &resident, &shared); err != nil {
			return err
		}

		process := (resident - shared) * int64(os.Getpagesize())
		if reported := status.Nodes[0].Stored; reported > all/2 || process > all*3/4 {
			return fmt.Errorf("%d MiB, and %d by the status; %d MiB of values were deleted", process/mib, reported/mib, all/mib)
		}
		return nil
	})
}
