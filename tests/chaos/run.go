package chaos

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

const (
	clientsPerNode = 3 // that use registers
	// loaded is how many keys are written once before the first fault.
	loaded = 2000
	// enough is how many requests must be answered before each fault and after the last one. If this takes
	// longer than enoughWithin, the run proves nothing and is rejected.
	enough       = 300
	enoughWithin = 30 * time.Second
)

var keepFlag = flag.String("chaos.keep", "", "directory where failing runs keep logs, data and history; \"\": that for temporary files")

// run is one cluster with its clients and its faults, from the start to the judgement.
type run struct {
	*report
	t       harness.T
	dir     string
	rng     *rand.Rand
	cluster *cluster
	traffic *traffic
}

// newRun starts a cluster and its clients.
func newRun(t harness.T, r *report, s shape) *run {
	t.Helper()
	one := &run{report: r, t: t, dir: runDir(t, r.Seed), rng: harness.Rand(r.Seed, 0), traffic: newTraffic(r.Seed)}
	one.traffic.sparing = s.size == full
	if s.size == large {
		one.traffic.copies = nil // nodes keep longer logs while anybody watches, and those would hide a bad catch-up
	}
	one.cluster = startCluster(t, s, one.dir, one.traffic.add)
	one.traffic.start()
	t.Cleanup(one.traffic.stop)
	return one
}

// faults makes one fault happen after another until the time has passed. It reports whether the cluster
// recovered from all.
func (r *run) faults(lasting time.Duration, named string) bool {
	begun, settled := time.Now(), true
	if !r.settle() {
		return false
	}
	for time.Since(begun) < lasting {
		if !r.busy("before a fault") {
			return false
		}
		can := faults(r.cluster, named)
		if len(can) == 0 {
			r.log("no fault whose name contains %q can happen here", named)
			break
		}
		if !r.fault(r.pick(can), settled) {
			return false
		}
		// A killed node without a data directory has lost its copies. The next fault must wait until they are
		// made again.
		settled = !r.cluster.durable || r.rng.IntN(3) > 0
		if settled && !(r.settle() && r.awaitTold()) {
			return false
		}
	}
	if last := r.cluster.last; last != nil && last.isPossible(r.cluster) {
		if !r.settle() || !r.busy("before the last fault") || !r.fault(*last, true) {
			return false
		}
	}
	return r.settle() && r.busy("after the last fault")
}

// pick returns a random fault of these. In a cluster with zones, or with much data, the first one and half of
// the others concern that.
func (r *run) pick(can []fault) fault {
	topic := cmp.Or(string(r.cluster.size), "zone")
	preferred := slices.DeleteFunc(slices.Clone(can), func(f fault) bool { return !strings.Contains(f.name, topic) })
	if len(preferred) > 0 && (len(r.Faults) == 0 || r.rng.IntN(2) == 0) {
		can = preferred
	}
	return can[r.rng.IntN(len(can))]
}

// fault makes one fault happen, and reports whether it ended as it should.
func (r *run) fault(f fault, settled bool) (ok bool) {
	begun, before := time.Now(), r.traffic.counted()
	s := &scene{
		cluster: r.cluster, rng: r.rng, history: r.traffic.history, once: r.traffic.once, hot: r.traffic.hot,
		log: r.log, settled: settled,
	}
	r.log("%s", f.name)
	defer func() {
		failure := recover()
		one := faultReport{Name: f.name, Settled: settled, Took: time.Since(begun)}
		one.FailedWell = r.traffic.counted().failedWell - before.failedWell
		r.Faults = append(r.Faults, one)
		switch failure := failure.(type) {
		case nil:
			ok = true
		case stuck:
			r.violation("%s: %v", f.name, failure.error)
		default:
			panic(failure)
		}
	}()
	f.happen(s)
	return true
}

// settle waits until the cluster has recovered.
func (r *run) settle() bool {
	begun := time.Now()
	if err := r.cluster.awaitSettled(); err != nil {
		r.violation("%v", err)
		return false
	}
	r.log("settled in %v", time.Since(begun).Round(time.Millisecond))
	return true
}

// busy waits until enough requests are answered.
func (r *run) busy(when string) bool {
	err := awaitEnough(func() int { return r.traffic.counted().done })
	if err != nil {
		r.violation("rejected: too little traffic %s: %v", when, err)
	}
	return err == nil
}

// awaitEnough waits until enough more requests are answered.
func awaitEnough(answered func() int) error {
	from := answered()
	return harness.PollEvery(50*time.Millisecond, enoughWithin, func() error {
		if n := answered() - from; n < enough {
			return fmt.Errorf("%d requests answered", n)
		}
		return nil
	})
}

// violation notes a fact that must not be true.
func (r *run) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.Violations = append(r.Violations, text)
	r.t.Errorf("%s: %s", clock(), text)
}

func (r *run) log(format string, args ...any) {
	r.t.Helper()
	r.t.Logf("%s: %s", clock(), fmt.Sprintf(format, args...))
}

// clock returns the time in the format of the nodes' logs.
func clock() string { return time.Now().Format("15:04:05.000") }

// runDir returns a directory that stays if the run fails.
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

// keep writes the history of a failed run and the status of its nodes to files.
func (r *run) keep() {
	f, err := os.Create(filepath.Join(r.dir, "history.json"))
	if err == nil {
		err = r.traffic.history.Dump(f)
		f.Close()
	}
	if err = errors.Join(err, r.cluster.dump()); err != nil {
		r.log("keep the evidence: %v", err)
	}
}
