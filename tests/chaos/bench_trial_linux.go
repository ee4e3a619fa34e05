package chaos

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// side is one of the two versions being compared: its server binary and its client libraries.
type side struct {
	name        string
	program     string // path of the server binary
	libraries   libraries
	credentials *credentials
}

// trial is a scenario combined with a load. It produces one row for each client and kind of call.
type trial struct {
	scenario
	deadline       time.Duration       // per call; 0 means no deadline
	kinds          map[string][]string // the kinds of call that each client makes
	before, length time.Duration       // how long the load runs before and during the incident
}

func (tr trial) rowPrefix() string {
	if tr.deadline == 0 {
		return tr.name + "/patient/"
	}
	return tr.name + "/deadline/"
}

// title names the trial in progress messages.
func (tr trial) title() string {
	return tr.rowPrefix() + strings.Join(slices.Sorted(maps.Keys(tr.kinds)), ",")
}

// chooseTrials returns the trials needed to measure the rows whose names match. Each trial makes calls only for those
// rows.
func chooseTrials(matches func(row string) bool, before, length time.Duration) (trials []trial) {
	for _, s := range scenarios {
		for _, deadline := range []time.Duration{0, callDeadline} {
			if s.denseOnly && deadline > 0 {
				continue
			}

			for _, clients := range s.clientGroups() {
				tr := trial{scenario: s, deadline: deadline, before: before, length: length}
				tr.kinds = tr.matchingKinds(clients, matches)
				if len(tr.kinds) > 0 {
					trials = append(trials, tr)
				}
			}
		}
	}
	return trials
}

// matchingKinds returns, for each client, the kinds of call whose row names match.
func (tr trial) matchingKinds(clients []string, matches func(row string) bool) map[string][]string {
	kinds := make(map[string][]string)
	for _, via := range clients {
		for _, kind := range tr.rowKinds() {
			if matches(tr.rowPrefix() + via + "/" + kind) {
				kinds[via] = append(kinds[via], kind)
			}
		}
	}
	return kinds
}

// measure runs the trial for one side on a new cluster that requires TLS and a token. It leaves the logs in dir.
func (tr trial) measure(t harness.T, version side, dir string) figures {
	t.Helper()
	config := shape{nodes: 3, durable: true, proxied: true, partitions: 1024, program: version.program, credentials: version.credentials}
	c := startCluster(t, config, dir, nil)
	harness.Must(t, c.awaitSettled())
	harness.Must(t, importKeys(c.members[0], benchKeys, benchKey))

	s := scenarioState{pickVictim(c, "follower"), newOpenLoad(t)}
	callers := tr.startClients(s, version.libraries)
	tr.startSparseRows(s.load, callers)
	time.Sleep(tr.before)
	harness.Must(t, s.load.awaitNoBacklog())

	ctx, cancel := context.WithTimeout(context.Background(), tr.length+graceTime)
	defer cancel()
	context.AfterFunc(ctx, s.load.cancel) // don't let calls pile up if the incident overruns

	var betweenNodes, withClients uint64
	s.load.running.Go(func() { betweenNodes, withClients = c.net.CountBytes(ctx) })
	began := time.Now()
	tr.startDenseRows(s.load, callers)
	harness.Must(t, tr.incident(ctx, s))
	<-ctx.Done()

	rec := s.load.stop()
	rec.before = interval{began.Add(-tr.before), began}
	rec.during = interval{began, began.Add(tr.length)}
	rec.victim = s.Name
	harness.Must(t, os.WriteFile(filepath.Join(dir, "calls.log"), []byte(rec.callLog()), 0o644))

	f := rec.figures(rec.during.to.Add(graceTime))
	f[figure{"between nodes", megabytes}] = float64(betweenNodes) / 1e6
	f[figure{"between clients and nodes", megabytes}] = float64(withClients) / 1e6
	return f
}

// startClients starts the client libraries, and returns a caller for each once its instances have chosen a node and its
// watches work.
func (tr trial) startClients(s scenarioState, libs libraries) map[string]caller {
	c, load := s.cluster, s.load
	c.t.Helper()
	others := c.healthy(s.member)
	for i, roundTrip := range tr.roundTrips {
		c.net.Set(faultinject.Rule{Delay: roundTrip / 2}, faultinject.RoutesBetween([]string{faultinject.Outsiders}, names(others[i]))...)
	}

	load.startTicks(c.httpCaller(others, callDeadline))
	options := scriptOptions{
		libraries: libs, logDir: c.dir, addresses: proxyURLs(append([]*member{s.member}, others...)),
		instances: tr.instances, watches: max(tr.watches, 1), deadline: tr.deadline,
	}
	callers := make(map[string]caller)
	for via := range tr.kinds {
		callers[via] = load.startScript(via, options)
	}
	harness.Must(c.t, load.awaitWatches())
	harness.Must(c.t, harness.Concurrently(slices.Collect(maps.Values(callers)), tr.warmUp))
	return callers
}

// warmUp makes warm-up calls, so that every instance of a client measures the nodes' latencies and chooses a node.
func (tr trial) warmUp(do caller) error {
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

func (tr trial) startSparseRows(load *openLoad, callers map[string]caller) {
	for via, kinds := range tr.kinds {
		for _, kind := range kinds {
			if kind != watchKind && !strings.HasPrefix(kind, densePrefix) {
				load.startLoop(via+"/"+kind, sparseRate, callers[via], func(int) call { return callOfKind(kind) })
			}
		}
	}
}

func (tr trial) startDenseRows(load *openLoad, callers map[string]caller) {
	for via, kinds := range tr.kinds {
		if !slices.Contains(kinds, densePrefix+tr.denseKind) {
			continue
		}
		rate := denseRateOf(via)
		load.every(time.Second/time.Duration(rate), func(n int, due time.Time) {
			if n < rate*int(denseTime.Seconds()) {
				c := callOfKind(tr.denseKind)
				c.key = cmp.Or(tr.denseKey, c.key)
				load.timeCall(via+"/"+densePrefix+c.kind, c, due, callers[via])
			}
		})
	}
}

func callOfKind(kind string) call {
	key := fmt.Sprint("new/", rand.Uint64())
	if slices.Contains(kindsOfOldKeys, kind) {
		key = benchKey(rand.IntN(benchKeys))
	}
	return call{kind: kind, key: key, size: smallValueSize}
}

// awaitNoBacklog waits until every row's recent calls succeed promptly. A backlog from before the incident could hide a
// regression.
func (l *openLoad) awaitNoBacklog() error {
	const recent, timeout = time.Second, 15 * time.Second
	return harness.PollEvery(100*time.Millisecond, timeout, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()

		now := time.Now()
		for row := range l.rec.calls {
			if failed, ended := l.rec.count(row, interval{now.Add(-recent), now}, callResult.hasFailed); failed > 0 || ended == 0 {
				return fmt.Errorf("%s, before the incident: of the last second's calls, %d have ended and %d failed", row, ended, failed)
			}
		}
		return nil
	})
}
