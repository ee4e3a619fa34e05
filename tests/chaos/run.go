package chaos

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

const (
	clientsPerNode = 3 // clients that read and write the keys checked for linearizability
	// preloadedKeys is the number of write-once keys before the first fault.
	preloadedKeys = 2000
	// minResponses is how many requests must complete before each fault and after the last. If that takes longer
	// than trafficTimeout, the run proves nothing and is rejected.
	minResponses   = 300
	trafficTimeout = 30 * time.Second
)

var keepFlag = flag.String("chaos.keep", "", "directory where failing runs keep logs, data and history; \"\": that for temporary files")

// run is one cluster with its workload and faults, from the start to the final check.
type run struct {
	*report
	t        harness.T
	dir      string
	rng      *rand.Rand
	cluster  *cluster
	workload *workload
}

// newRun starts a cluster and its clients.
func newRun(t harness.T, rep *report, s shape) *run {
	t.Helper()
	r := &run{report: rep, t: t, dir: runDir(t, rep.Seed), rng: harness.Rand(rep.Seed, 0), workload: newWorkload(rep.Seed)}
	r.workload.dir, r.workload.hasLargeDataSet, r.workload.smallValuesOnly = r.dir, s.size != "", s.size == full
	if s.size == large {
		r.workload.mirrors = nil // nodes keep longer logs for watchers, which would hide a bad catch-up
	}
	r.cluster = startCluster(t, s, r.dir, r.workload.add)
	t.Cleanup(r.workload.stop)
	harness.Must(t, r.workload.start(r.cluster.members[0]))
	return r
}

// injectFaults injects one random fault after another for the duration, and then the shape's last fault. It reports
// whether the cluster recovered from all of them.
func (r *run) injectFaults(duration time.Duration, nameFilter string) bool {
	start := time.Now()
	settled := true
	if !r.settle() {
		return false
	}

	for time.Since(start) < duration {
		if !r.awaitTraffic("before a fault") {
			return false
		}

		candidates := possibleFaults(r.cluster, nameFilter)
		if len(candidates) == 0 {
			r.log("no fault whose name contains %q can happen here", nameFilter)
			break
		}
		if !r.inject(r.pickFault(candidates), settled) {
			return false
		}

		// A killed node without a data directory has lost its replicas, so the next fault must wait for the repair.
		// With data directories, one fault in three hits a cluster that is still recovering.
		settled = !r.cluster.durable || r.rng.IntN(3) > 0
		if settled && !(r.settle() && r.awaitMirror()) {
			return false
		}
	}

	if last := r.cluster.lastFault; last != nil && last.isPossible(r.cluster) {
		if !r.settle() || !r.awaitTraffic("before the last fault") || !r.inject(*last, true) {
			return false
		}
	}
	return r.settle() && r.awaitTraffic("after the last fault")
}

// pickFault returns a random candidate. If the cluster has zones or a lot of data, it prefers the faults designed for
// such clusters: always for the first fault, and half of the time afterwards.
func (r *run) pickFault(candidates []fault) fault {
	topic := cmp.Or(string(r.cluster.size), "zone")
	preferred := slices.DeleteFunc(slices.Clone(candidates), func(f fault) bool { return !strings.Contains(f.name, topic) })
	if len(preferred) > 0 && (len(r.Faults) == 0 || r.rng.IntN(2) == 0) {
		candidates = preferred
	}
	return candidates[r.rng.IntN(len(candidates))]
}

// inject injects one fault and adds it to the report. It returns false if faultState.must aborted the fault.
func (r *run) inject(f fault, settled bool) (ok bool) {
	start := time.Now()
	before := r.workload.totals()
	s := &faultState{
		cluster: r.cluster, rng: r.rng, history: r.workload.history, once: r.workload.once, hot: r.workload.hot,
		log: r.log, settled: settled,
	}
	r.log("%s", f.name)

	defer func() {
		failure := recover()
		entry := faultReport{Name: f.name, Settled: settled, Took: time.Since(start)}
		entry.FailedWell = r.workload.totals().failedHealthy - before.failedHealthy
		r.Faults = append(r.Faults, entry)

		switch failure := failure.(type) {
		case nil:
			ok = true
		case faultFailure:
			r.violation("%s: %v", f.name, failure.error)
		default:
			panic(failure)
		}
	}()

	f.inject(s)
	return true
}

// settle waits until the cluster has recovered. A timeout is a violation.
func (r *run) settle() bool {
	start := time.Now()
	if err := r.cluster.awaitSettled(); err != nil {
		r.violation("%v", err)
		return false
	}
	r.log("settled in %v", time.Since(start).Round(time.Millisecond))
	return true
}

// awaitTraffic waits for the workload to make progress. On timeout it records a violation and returns false.
func (r *run) awaitTraffic(when string) bool {
	err := awaitResponses(func() int { return r.workload.totals().done })
	if err != nil {
		r.violation("rejected: too little traffic %s: %v", when, err)
	}
	return err == nil
}

func awaitResponses(responses func() int) error {
	from := responses()
	return harness.PollEvery(50*time.Millisecond, trafficTimeout, func() error {
		if n := responses() - from; n < minResponses {
			return fmt.Errorf("%d requests done", n)
		}
		return nil
	})
}

// violation records a violation and fails the test.
func (r *run) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.Violations = append(r.Violations, text)
	r.t.Errorf("%s: %s", logTime(), text)
}

func (r *run) log(format string, args ...any) {
	r.t.Helper()
	r.t.Logf("%s: %s", logTime(), fmt.Sprintf(format, args...))
}

// logTimeLayout is the format of times in the nodes' logs.
const logTimeLayout = "15:04:05.000"

func logTime() string { return time.Now().Format(logTimeLayout) }

// runDir returns a directory for a run's artifacts. It is removed unless the run fails.
func runDir(t harness.T, seed uint64) string {
	t.Helper()
	if *keepFlag != "" {
		harness.Must(t, os.MkdirAll(*keepFlag, 0o755))
	}
	dir, err := os.MkdirTemp(*keepFlag, fmt.Sprintf("chaos-%d-", seed))
	harness.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("repeat with SEED=%d; logs, data and history are in %s", seed, dir)
			return
		}
		os.RemoveAll(dir)
	})
	return dir
}

// saveArtifacts writes the history of a failed run and the status of its nodes to files.
func (r *run) saveArtifacts() {
	save := func(name string, dump func(io.Writer) error) error {
		f, err := os.Create(filepath.Join(r.dir, name))
		if err != nil {
			return err
		}
		return errors.Join(dump(f), f.Close())
	}
	err := errors.Join(save("history.json", r.workload.history.Dump), save("transactions.json", r.workload.dumpTransactions), r.cluster.dump())
	if err != nil {
		r.log("save the artifacts: %v", err)
	}
}
