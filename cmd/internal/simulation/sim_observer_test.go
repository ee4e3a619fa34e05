package simulation

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

// observer records the cluster's behavior as seen by an application (calls), a load balancer (readiness) and an
// operator (status). The checks in sim_checks_test.go compare these records with the fault timeline.
type observer struct {
	w        *workload
	timeline *timeline

	mu       sync.Mutex
	calls    []wait // one entry per call, including its retries
	unready  []wait
	statuses []statusSample
}

// wait is a period during which a client waited for a node.
type wait struct {
	span
	what      string // GET, PUT or /readyz
	via       string
	partition int   // of the call's key, or anyPartition
	err       error // last error; nil if the first attempt succeeded
}

// statusSample is the cluster status reported by one node at one time.
type statusSample struct {
	*status.Status
	at     time.Duration
	epochs partition.Epoch // sum of all partition epochs; rises when a primary or in-sync set changes
}

const (
	callInterval     = 200 * time.Millisecond
	idleCallInterval = 20 * time.Second
	attemptInterval  = 250 * time.Millisecond
	statusInterval   = 2 * time.Second
	// maxOpenCalls limits the concurrent calls of openLoop, like an application's connection pool.
	maxOpenCalls = 64
)

// start begins sending calls and polling readiness and status, until the workload halts.
func (o *observer) start(world *world) {
	w := o.w
	names := world.names()
	keys := w.c.keyOfEach()
	interval := callInterval
	if world.idle {
		interval = idleCallInterval
	}

	for _, name := range names {
		r := world.random("calls through " + name)
		w.openLoop(interval*time.Duration(len(names)), func() func() {
			method, key := oneOf(r, "GET", "PUT", "PUT"), oneOf(r, keys...)
			lag := between(r, 0, interval*time.Duration(len(names)))
			return func() {
				if w.sleep(lag) && !w.isOutside(name) {
					o.call(name, method, key)
				}
			}
		})
		w.spawn(func() { o.pollReady(name) })
	}
	w.spawn(func() { o.pollStatus(world.random("status")) })
}

// await repeats an attempt until it succeeds, the node is outside the cluster, or the workload halts.
func (o *observer) await(what, via string, attempt func() error) wait {
	result := wait{what: what, via: via, partition: anyPartition}
	result.from = o.timeline.now()
	for {
		err := attempt()
		if err != nil && o.w.ctx.Err() == nil {
			result.err = err
		}
		if err == nil || o.w.isOutside(via) || !o.w.sleep(attemptInterval) {
			result.to = o.timeline.now()
			return result
		}
	}
}

func (o *observer) call(via, method, key string) {
	result := o.await(method, via, func() error {
		_, err := o.w.c.client(via).DoContext(o.w.ctx, method, "/db/"+key, nil, "DHT-Cluster", o.w.main.String())
		return err
	})
	result.partition = int(partition.Of([]byte(key), o.w.c.partitions))

	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls = append(o.calls, result)
}

func (o *observer) pollReady(name string) {
	for o.w.sleep(time.Second) {
		result := o.await("/readyz", name, func() error { return o.checkReady(name) })
		if result.err != nil {
			o.mu.Lock()
			o.unready = append(o.unready, result)
			o.mu.Unlock()
		}
	}
}

// checkReady queries /readyz. A node that is joining, merging or leaving counts as ready.
func (o *observer) checkReady(name string) error {
	if n := o.w.c.node(name); n != nil {
		if s := n.State().Get(); s.Join != nil || s.Merge != nil || s.Leave != nil {
			return nil
		}
	}
	return o.w.c.client(name).CheckReady()
}

func (o *observer) pollStatus(r *rand.Rand) {
	for o.w.sleep(statusInterval) {
		n, _ := o.w.pick(r)
		if n == nil || n.Ring() == nil || o.w.isOutside(n.Name()) {
			continue
		}

		sample := statusSample{at: o.timeline.now()}
		for _, row := range n.Ring().Rows {
			sample.epochs += row.Epoch
		}
		resp, _ := o.w.c.client(n.Name()).DoContext(o.w.ctx, "GET", "/dht/status", nil, "Accept", "application/json")
		if json.Unmarshal([]byte(resp.Body), &sample.Status) != nil || sample.Health == "" || o.w.isOutside(n.Name()) { // the node just stopped or left
			continue
		}

		o.mu.Lock()
		o.statuses = append(o.statuses, sample)
		o.mu.Unlock()
	}
}

// putTime returns a latency quantile and the count of the PUTs that began during s, in the partitions that count.
func (o *observer) putTime(s span, quantile float64, counts func(p int) bool) (took time.Duration, count int) {
	o.mu.Lock()
	defer o.mu.Unlock()

	var times []time.Duration
	for _, call := range o.calls {
		if call.what == "PUT" && s.covers(span{call.from, call.from}) && counts(call.partition) {
			times = append(times, call.length())
		}
	}
	if len(times) == 0 {
		return 0, 0
	}
	slices.Sort(times)
	return times[int(quantile*float64(len(times)-1))], len(times)
}
