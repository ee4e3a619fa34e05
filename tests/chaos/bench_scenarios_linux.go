package chaos

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

const (
	// denseRate fills a client's queue before it has found a node silent. That takes 3 s, and JavaScript has 192 places a key.
	denseRate  = 80
	sparseRate = 5 // Two cores cannot take all kinds of call at denseRate.

	manyInstances = 25 // of each client
	burstKeys     = 4000

	// graceTime follows the last call that counts. A call that has not returned by then is unfinished.
	graceTime = callDeadline + time.Second
)

var (
	comparedClients = []string{viaGo, viaJavaScript, viaPython, viaThreads}

	// These get keys that exist, which are prefixes for count and list. The other kinds get new keys.
	kindsOfOldKeys = []string{"get", "wait", "count", "list", "put", "renew"}
	comparedKinds  = append([]string{"delete", "add", "batch", "atomic", "update", "lock", watchKind}, kindsOfOldKeys...)
)

// scenario is an incident in which today's clients and nodes are compared with those of a release.
type scenario struct {
	name      string
	instances int           // of each client. One has the fullest queue, and many show how they choose their nodes.
	denseKind string        // the kind of call that has denseRate
	farthest  time.Duration // the clients' round trip to the third node; 0: as to the second
	// incident may return before ctx is done, if it is over by then.
	incident func(ctx context.Context, s *stage) error
}

// secondNearest is the clients' round trip to the second node. So they all prefer the first, which is the victim.
const secondNearest = 15 * time.Millisecond

var scenarios = []scenario{
	{name: "frozen node", instances: 1, denseKind: "batch", incident: func(ctx context.Context, s *stage) error {
		return frozen(ctx, s.victim)
	}},
	{name: "nearest node dies", instances: manyInstances, denseKind: "get", farthest: 80 * time.Millisecond,
		incident: func(ctx context.Context, s *stage) error { return killed(ctx, s.victim) }},
	{name: "rolling restart", instances: 1, denseKind: "put", incident: func(_ context.Context, s *stage) error {
		return restartInTurn(s.cluster)
	}},
	{name: "locked key", instances: 1, denseKind: "atomic", incident: lockKey},
	{name: "burst", instances: manyInstances, incident: importWatchedKeys},
}

// stage is what an incident acts on.
type stage struct {
	victim
	load      *openLoad
	hasHotKey atomic.Bool // all calls of the dense kind have the same key
}

// lockKey keeps one key locked. All transactions want it, and each holds it for some round trips between distant nodes.
func lockKey(_ context.Context, s *stage) error {
	const roundTrip = 40 * time.Millisecond
	nodes := names(s.cluster.members...)
	s.cluster.net.set(rule{delay: roundTrip / 2}, routesBetween(nodes, nodes)...)
	s.hasHotKey.Store(true)
	return nil
}

// importWatchedKeys writes many keys that all watches must see. Their delays count from the start of the import.
func importWatchedKeys(_ context.Context, s *stage) error {
	key := func(i int) string { return fmt.Sprint(tickPrefix, "burst/", i) }
	began := time.Now()
	s.load.record(func(r *recording) {
		for i := range burstKeys {
			r.ticks[key(i)] = began
		}
	})
	return importKeys(s.peer, burstKeys, key)
}

// importKeys writes keys in one batch.
func importKeys(through *member, count int, key func(i int) string) error {
	var lines bytes.Buffer
	for i := range count {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":\"%x\"}\n", key(i), noise()[i:i+smallValueSize/2])
	}

	resp, err := through.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson", "Prefer", "return=minimal")
	if err == nil && resp.Body != "" {
		return fmt.Errorf("an import has failed: %.500s", resp.Body)
	}
	return err
}

// side is the nodes and the clients of one version.
type side struct {
	name      string
	program   string // as in shape
	libraries libraries
}

// trial is a scenario with its load. Each client and kind of call in it is a row.
type trial struct {
	scenario
	deadline       time.Duration       // the caller's own; 0: none
	kinds          map[string][]string // by client
	before, length time.Duration       // as in benchRow
}

// rowPrefix begins the names of the trial's rows.
func (tr trial) rowPrefix() string {
	if tr.deadline == 0 {
		return tr.name + "/patient/"
	}
	return tr.name + "/deadline/"
}

// chooseTrials returns the trials that have rows with a matching name, and in them only those rows.
func chooseTrials(matches func(row string) bool, before, length time.Duration) (trials []trial) {
	for _, s := range scenarios {
		for _, deadline := range []time.Duration{0, callDeadline} {
			tr := trial{scenario: s, deadline: deadline, kinds: make(map[string][]string), before: before, length: length}
			for _, via := range comparedClients {
				for _, kind := range comparedKinds {
					if matches(tr.rowPrefix() + via + "/" + kind) {
						tr.kinds[via] = append(tr.kinds[via], kind)
					}
				}
			}
			if len(tr.kinds) > 0 {
				trials = append(trials, tr)
			}
		}
	}
	return trials
}

// measure runs one side on a new cluster. It leaves the logs in dir, as benchRow.measure does. There is no TLS,
// because the handshakes of thousands of waiting calls would take all the CPU.
func (tr trial) measure(t harness.T, of side, dir string) figures {
	t.Helper()
	c := startCluster(t, shape{nodes: 3, durable: true, proxied: true, partitions: 1024, program: of.program}, dir, nil)
	harness.Must(t, c.awaitSettled())
	harness.Must(t, importKeys(c.members[0], benchKeys, benchKey))

	s := &stage{victim: pickVictim(c, "follower"), load: newOpenLoad(t)}
	tr.startLoad(s, of.libraries)
	time.Sleep(tr.before)

	ctx, cancel := context.WithTimeout(context.Background(), tr.length+graceTime)
	defer cancel()
	var betweenNodes, withClients uint64
	s.load.running.Go(func() { betweenNodes, withClients = c.net.countBytes(ctx) })
	began := time.Now()
	harness.Must(t, tr.incident(ctx, s))
	<-ctx.Done()

	end := time.Now()
	rec := s.load.stop()
	rec.before = interval{began.Add(-tr.before), began}
	rec.during = interval{began, began.Add(tr.length)}
	rec.victim = s.Name
	harness.Must(t, os.WriteFile(filepath.Join(dir, "calls.log"), []byte(rec.callLog()), 0o644))
	harness.Must(t, rec.checkCalmBefore())

	f := rec.figures(end)
	f[figure{"between nodes", megabytes}] = float64(betweenNodes) / 1e6
	f[figure{"between clients and nodes", megabytes}] = float64(withClients) / 1e6
	return f
}

// startLoad returns once the calls of all rows succeed.
func (tr trial) startLoad(s *stage, libs libraries) {
	c, load := s.cluster, s.load
	c.t.Helper()
	others := c.healthy(s.member)
	for i, roundTrip := range []time.Duration{secondNearest, max(secondNearest, tr.farthest)} {
		c.net.set(rule{delay: roundTrip / 2}, routesBetween([]string{outsiders}, names(others[i]))...)
	}

	load.startTicks(c.httpCaller(others, callDeadline))
	options := scriptOptions{libs, c.dir, proxyURLs(append([]*member{s.member}, others...)), tr.instances, tr.deadline}
	callers := make(map[string]caller)
	for via := range tr.kinds {
		callers[via] = load.startScript(via, options)
	}
	harness.Must(c.t, load.awaitWatches())
	harness.Must(c.t, harness.Concurrently(slices.Collect(maps.Values(callers)), tr.letSpread))

	for via, kinds := range tr.kinds {
		for _, kind := range kinds {
			if kind != watchKind { // each instance has its watch already
				tr.startRow(s, via, kind, callers[via])
			}
		}
	}
	harness.Must(c.t, load.awaitWarm())
}

// letSpread makes enough calls, over enough time, that each instance of a client has measured its nodes and chosen one.
func (tr trial) letSpread(do caller) error {
	const rounds, pause = 8, 200 * time.Millisecond
	gets := slices.Repeat([]call{{kind: "get", key: benchKey(0)}}, tr.instances)
	for range rounds {
		if err := harness.Poll(readyTimeout, func() error { return harness.Concurrently(gets, do) }); err != nil {
			return err
		}
		time.Sleep(pause)
	}
	return nil
}

// startRow starts the calls of one kind through one client.
func (tr trial) startRow(s *stage, via, kind string, do caller) {
	rate := sparseRate
	if kind == tr.denseKind {
		rate = denseRate
	}

	s.load.startLoop(via+"/"+kind, rate, do, func(n int) call {
		c := call{number: n, kind: kind, key: fmt.Sprint("new/", rand.Uint64()), size: smallValueSize}
		switch {
		case kind == tr.denseKind && s.hasHotKey.Load():
			c.key = "hot"
		case slices.Contains(kindsOfOldKeys, kind):
			c.key = benchKey(rand.IntN(benchKeys))
		}
		return c
	})
}
