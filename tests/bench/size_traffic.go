package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http/httptrace"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

const (
	counterKey      = "hits"
	writers, adders = 8, 4
)

// traffic writes Zipfian keys and increments a hot counter at fixed rates, through the Go client. It records what was
// acknowledged, so that checkData can verify the cluster.
type traffic struct {
	data   dataset
	keys   []keyState // by number
	client *client.Client
	stop   func() // returns once no request is in flight

	clientsMu     sync.RWMutex // each request holds it for reading
	counterClient *client.Client

	ackedAdds, unknownAdds atomic.Int64
	versions               atomic.Uint64
	killedPort             atomic.Int64 // failures at this port are expected; 0 if there is none

	mu    sync.Mutex
	stats trafficStats
}

// keyState has the versions that a key may hold. Its mutex serializes the key's writes.
type keyState struct {
	sync.Mutex
	acked   uint64   // the last acknowledged version
	unknown []uint64 // versions of writes with an unknown outcome
}

// trafficStats is what the clients have observed since the last takeStats.
type trafficStats struct {
	latencies      loadgen.Histogram
	written        map[int]bool // numbers of the keys
	failedAtKilled int          // requests that failed at the killed node
	failures       []error      // all other failures
}

// startTraffic starts the clients, with the addresses of nodes. They run until stop is called or the scope ends.
func (s *sizeBench) startTraffic(d dataset, nodes ...*harness.Node) *traffic {
	var others []string
	for _, n := range nodes[1:] {
		others = append(others, n.Address())
	}
	c := client.New(nodes[0].Address(), others...)
	t := &traffic{data: d, keys: make([]keyState, d.Count()), client: c, counterClient: c}
	t.takeStats()

	ctx, cancel := context.WithCancel(s.ctx)
	var wg sync.WaitGroup
	startClients := func(clients, perSecond int, request func(*rand.Rand)) {
		for range clients {
			wg.Go(func() {
				random := rand.New(rand.NewPCG(rand.Uint64(), 0))
				tick := time.Tick(time.Duration(clients) * time.Second / time.Duration(perSecond))
				for ctx.Err() == nil {
					request(random)
					select {
					case <-tick:
					case <-ctx.Done():
					}
				}
			})
		}
	}

	zipf := loadgen.NewZipf(d.Count(), loadgen.YCSBSkew)
	startClients(writers, s.writeRate, func(random *rand.Rand) { t.write(s.ctx, zipf.Choose(random)) })
	startClients(adders, s.addRate, func(*rand.Rand) { t.add(s.ctx) })

	t.stop = func() {
		cancel()
		wg.Wait()
	}
	s.Cleanup(func() {
		t.stop()
		c.Close()
	})
	return t
}

func (t *traffic) write(ctx context.Context, number int) {
	state := &t.keys[number]
	state.Lock()
	defer state.Unlock()
	t.clientsMu.RLock()
	defer t.clientsMu.RUnlock()

	version := t.versions.Add(1)
	value := t.data.value(nil, number, version)
	switch err := t.request(ctx, func(ctx context.Context) error {
		_, err := t.client.Put(ctx, t.data.key(number), value, client.PutOptions{})
		return err
	}); {
	case err == nil:
		state.acked = version
		t.mu.Lock()
		defer t.mu.Unlock()
		t.stats.written[number] = true
	case errors.Is(err, client.ErrUnknown):
		state.unknown = append(state.unknown, version)
	}
}

func (t *traffic) add(ctx context.Context) {
	t.clientsMu.RLock()
	defer t.clientsMu.RUnlock()
	switch err := t.request(ctx, func(ctx context.Context) error {
		_, _, err := t.counterClient.Add(ctx, counterKey, 1, client.AddOptions{})
		return err
	}); {
	case err == nil:
		t.ackedAdds.Add(1)
	case errors.Is(err, client.ErrUnknown):
		t.unknownAdds.Add(1)
	}
}

// request calls send and records the outcome. A failure is attributed to the node that the client last connected to.
func (t *traffic) request(ctx context.Context, send func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	var port atomic.Int64
	start := time.Now()
	err := send(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		port.Store(int64(got.Conn.RemoteAddr().(*net.TCPAddr).Port))
	}}))

	t.mu.Lock()
	defer t.mu.Unlock()
	switch killed := t.killedPort.Load(); {
	case err == nil:
		t.stats.latencies.Add(time.Since(start))
	case killed != 0 && port.Load() == killed:
		t.stats.failedAtKilled++
	default:
		t.stats.failures = append(t.stats.failures, fmt.Errorf("%s at port %d: %w", start.Format("15:04:05.000"), port.Load(), err))
	}
	return err
}

// beforeKill makes failures at the victim expected. It also sends all further adds through the survivor: an add in flight
// at the victim would have an unknown outcome, and the counter could not be checked exactly.
func (t *traffic) beforeKill(victim, survivor *harness.Node) {
	t.clientsMu.Lock()
	defer t.clientsMu.Unlock()
	t.counterClient = client.New(survivor.Address())
	t.killedPort.Store(int64(victim.Port))
}

// routeThrough sends all requests through n until undo is called, as a load balancer takes a node out of rotation before
// it stops. Otherwise a write could race with the node closing an idle connection, and HTTP leaves that outcome unknown.
func (t *traffic) routeThrough(n *harness.Node) (undo func()) {
	swap := func(writes, adds *client.Client) (*client.Client, *client.Client) {
		t.clientsMu.Lock()
		defer t.clientsMu.Unlock()
		oldWrites, oldAdds := t.client, t.counterClient
		t.client, t.counterClient = writes, adds
		return oldWrites, oldAdds
	}
	one := client.New(n.Address())
	writes, adds := swap(one, one)
	return func() {
		swap(writes, adds)
		one.Close()
	}
}

// takeStats returns the statistics, and resets them.
func (t *traffic) takeStats() trafficStats {
	t.mu.Lock()
	defer t.mu.Unlock()
	stats := t.stats
	t.stats = trafficStats{written: make(map[int]bool)}
	return stats
}

// checkFailures fails the part if a request has failed anywhere but at the killed node.
func (s *sizeBench) checkFailures(during string, stats trafficStats) {
	if len(stats.failures) > 0 {
		s.Errorf("%s: %d requests FAILED, first:\n%v", during, len(stats.failures), errors.Join(stats.failures[:min(len(stats.failures), 3)]...))
	}
}

// checkData stops the traffic, and verifies the counter and every key. cold are datasets that the traffic did not write.
func (s *sizeBench) checkData(t *traffic, cold ...dataset) {
	s.Helper()
	t.stop()
	s.checkFailures("at the end", t.takeStats())
	counter, err := t.client.Get(s.ctx, counterKey)
	s.must(err)
	if added := t.ackedAdds.Load(); string(counter.Bytes) != strconv.FormatInt(added, 10) {
		s.Errorf("the counter is %s after %d acknowledged adds, and %d with an unknown outcome", counter.Bytes, added, t.unknownAdds.Load())
	} else {
		s.printf("the counter is exact: %d\n", added)
	}
	keys := s.checkKeys(t.client, t.data, func(number int) []uint64 { return append(t.keys[number].unknown, t.keys[number].acked) })
	for _, d := range cold {
		keys += s.checkKeys(t.client, d, func(int) []uint64 { return []uint64{0} })
	}
	s.printf("all %d keys have their last acknowledged value\n", keys)
}

// checkKeys aborts the part unless each key holds one of its allowed versions. It returns the number of keys.
func (s *sizeBench) checkKeys(c *client.Client, d dataset, versions func(number int) []uint64) int {
	s.Helper()
	s.forEachBatch(d.Count(), func(_, from, end int) error {
		var want []byte
		for number := from; number < end; number++ {
			got, err := c.Get(s.ctx, d.key(number))
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(versions(number), func(version uint64) bool {
				want = d.value(want, number, version)
				return bytes.Equal(got.Bytes, want)
			}) {
				return fmt.Errorf("%s does not have its last acknowledged value: found %t, %d bytes", d.key(number), got.Found, len(got.Bytes))
			}
		}
		return nil
	})
	return d.Count()
}
