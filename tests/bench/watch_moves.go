package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/httpapi/record"
	"pipelinedht/tests/harness"
)

// reconnectPause is how long a watcher waits before it tries its node again.
const reconnectPause = 250 * time.Millisecond

// measureMoves prints how long a restart and a join delay writes and watch events. Each of three nodes serves many
// watches or many long polls, all on different keys. If -other is set, each row is repeated with that build.
func measureMoves(b *bench) {
	b.printf("\nthree nodes on disk, about 1,000 unrelated PUTs a second; the slowest PUT and event, in seconds\n")
	b.printf("%-52s%9s%9s%9s%26s\n", "on each node", "PUT", "failed", "event", "event at the third node")

	for _, c := range []struct{ watches, waiters int }{{10, 0}, {b.watches, 0}, {10, b.waiters / 3}} {
		for _, program := range b.programsToCompare() {
			name := fmt.Sprintf("%d watches, %d waits", c.watches, c.waiters)
			if program != "" {
				name += ", other"
			}
			if b.isSelected(name) {
				b.scope(name, func(b *bench) { b.reportMoves(name, program, c.watches, c.waiters) })
			}
		}
	}
}

// programsToCompare returns "" for this build, and -other if it is set.
func (b *bench) programsToCompare() []string {
	if b.otherProgram == "" {
		return []string{""}
	}
	return []string{"", b.otherProgram}
}

func (b *bench) reportMoves(name, program string, watches, waiters int) {
	spec := harness.Spec{Program: program, Durable: true, Args: b.nodeFlags()}
	nodes := harness.ClusterOf(b, 3, spec)
	harness.AwaitSettled(b, nodes)
	spec.Name = "peer4"
	joiner := harness.StartSpec(b, spec)

	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	var watcherGroups []*watcherGroup
	for _, n := range nodes {
		watcherGroups = append(watcherGroups, b.startWatcherGroup(ctx, n, watches))
		b.startWaiters(ctx, n, waiters)
	}

	writers := b.load(loadgen.Numbered("key-", b.keys), 0, servers(nodes[:2]...)...)
	writers.Connections, writers.Think = 16, 12*time.Millisecond
	b.sampleFor(writers, b.idleTime) // the logs grow beyond the watches' checkpoints

	restart := func() error {
		err := nodes[2].Stop()
		nodes[2].Restart()
		harness.AwaitSettled(b, nodes)
		return err
	}
	join := func() error { return joiner.Join(nodes[0].Contact()) }

	for _, move := range []struct {
		name string
		do   func() error
	}{{"the third restarts", restart}, {"a fourth joins", join}} {
		puts := b.sampleDuring(writers, func() error { return b.probeDuring(nodes[0], watcherGroups, move.do) })
		b.printf("%-52s%9.2f%9d%9.2f%26.2f\n", name+": "+move.name, puts.Writes.Quantile(1).Seconds(), puts.Failures(),
			max(watcherGroups[0].takeLag(), watcherGroups[1].takeLag()).Seconds(), watcherGroups[2].takeLag().Seconds())
	}
}

// probeDuring writes watched keys while do runs, and then waits for all their events.
func (b *bench) probeDuring(through *harness.Node, watcherGroups []*watcherGroup, do func() error) error {
	ctx, stop := context.WithCancel(b.ctx)
	defer stop()
	var probing sync.WaitGroup
	for _, a := range watcherGroups {
		probing.Go(func() { a.probe(ctx, through) })
	}

	err := do()
	stop()
	probing.Wait()
	for _, a := range watcherGroups {
		harness.Await(b, time.Minute, "the events", a.checkReceived)
	}
	return err
}

// startWaiters starts count long polls at a node, each on its own key. Half are reads, and half are conditional writes
// like those of a lock waiter.
func (b *bench) startWaiters(ctx context.Context, n *harness.Node, count int) {
	client := harness.NewClient(n.Address())
	for i := range count {
		method, headers := http.MethodGet, []string{"Prefer", "wait=3600"}
		if i%2 == 1 {
			method, headers = http.MethodPut, append(headers, "If-Match", "*")
		}

		go func() {
			for ctx.Err() == nil {
				_, _ = client.DoContext(ctx, method, fmt.Sprint("/db/awaited-", n.Name, "-", i), nil, headers...) // fails when the node stops
				time.Sleep(rand.N(8 * reconnectPause))
			}
		}()
	}
}

// watcherGroup holds the watchers of one node. Each watcher has its own prefix, and reconnects to the same node.
type watcherGroup struct {
	address  string
	prefixes []string

	mu      sync.Mutex
	pending map[string]time.Time // write times of the keys whose events have not arrived
	lag     time.Duration        // longest event delay since the last takeLag
}

func (b *bench) startWatcherGroup(ctx context.Context, n *harness.Node, count int) *watcherGroup {
	a := &watcherGroup{address: n.Address(), pending: make(map[string]time.Time)}
	since := b.currentCheckpoint(n)
	for i := range count {
		prefix := fmt.Sprintf("%d-%s/", i, n.Name)
		a.prefixes = append(a.prefixes, prefix)

		go func(since string) {
			for ctx.Err() == nil {
				since = a.watch(ctx, prefix, since)
				time.Sleep(rand.N(2 * reconnectPause))
			}
		}(since)
	}
	return a
}

// currentCheckpoint returns a checkpoint from which a watch resumes at the present. It opens a watch on an unused
// prefix to obtain one.
func (b *bench) currentCheckpoint(n *harness.Node) string {
	b.Helper()
	request, err := http.NewRequestWithContext(b.ctx, http.MethodGet, "http://"+n.Address()+"/db?watch&since=now&prefix=quiet/", nil)
	b.must(err)
	resp, err := http.DefaultClient.Do(request)
	b.must(err)
	defer resp.Body.Close()

	line, err := bufio.NewReader(resp.Body).ReadBytes('\n')
	b.must(err)
	e, err := record.ParseEvent(line)
	if err != nil || e.Kind != record.EventSynced {
		b.Fatalf("a new watch begins with %s", line)
	}
	return e.ID
}

// watch reads one watch to its end, and returns the checkpoint to resume from.
func (a *watcherGroup) watch(ctx context.Context, prefix, since string) string {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+a.address+"/db?watch&since="+since+"&prefix="+prefix, nil)
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		return since
	}
	defer resp.Body.Close()

	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		e, _ := record.ParseEvent(lines.Bytes()) // ignore lines of an error response
		switch e.Kind {
		case record.EventSynced:
			since = e.ID
		case record.EventPut:
			a.settle(e.Key)
		}
	}
	return since
}

// probe writes new keys under random prefixes until ctx is done.
func (a *watcherGroup) probe(ctx context.Context, through *harness.Node) {
	for ctx.Err() == nil {
		now := time.Now()
		key := a.prefixes[rand.N(len(a.prefixes))] + strconv.FormatInt(now.UnixNano(), 10)
		a.mu.Lock()
		a.pending[key] = now
		a.mu.Unlock()

		if through.Put(key, "v") != nil {
			a.settle(key) // a failed write may produce no event; count the time until the failure
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// settle removes key from the pending events and records its delay.
func (a *watcherGroup) settle(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if writtenAt, ok := a.pending[key]; ok {
		a.lag = max(a.lag, time.Since(writtenAt))
		delete(a.pending, key)
	}
}

func (a *watcherGroup) checkReceived() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) > 0 {
		return fmt.Errorf("the watchers of %s lack %d events", a.address, len(a.pending))
	}
	return nil
}

func (a *watcherGroup) takeLag() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	lag := a.lag
	a.lag = 0
	return lag
}
