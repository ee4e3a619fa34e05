//go:build e2e

package chaos

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// maxInjections is how many times a test injects its fault while waiting for a violation. The first injection usually
// causes one. Even if only one injection in three did, a test would fail by chance less than once in 100,000 runs.
const maxInjections = 30

// Only the tests that stop their workload are parallel. One workload takes most of two cores, and several starve the nodes
// of all tests that run beside them, also in other packages.

// TestPlantedFaultsAreCaught runs nodes with one rule of the replication protocol disabled. The history of the
// matching fault must show a violation.
//
// cmd/internal/simulation tests the bugs that need drifting clocks or waiters. Seven are tested only in the protocol's
// simulation, because whole nodes would rarely expose them:
//
//	take early           The old primary must serve a read in the last third of a second of its lease.
//	read without check   A read must meet a write that is stored but not committed.
//	grant before up      Nodes ignore grants from an incarnation that their map lacks, so this alone does no harm.
//	ack across terms     An acknowledgement must stay in flight while its receiver loses and regains the primary role.
//	                     The connection times out first.
//	forget committed     A rolled-back node must lead alone, and clients then see old values anyway.
//	forget sums          An add's response must be lost just as its primary fails.
//	keep nothing         It costs only a needless snapshot, which clients do not see.
func TestPlantedFaultsAreCaught(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	program := harness.Build(t, "failpoints")

	for _, p := range []struct {
		rule  string
		shape shape
		fault string // a substring of the fault's name
	}{
		{"read without lease", shape{nodes: 3}, "freeze a primary, which hears nothing"},
		{"grow uncounted", shape{nodes: 5}, "cut two copies off"},
		{"forget unknown", shape{nodes: 5}, "cut a copy off that its primary does not know"},
	} {
		t.Run(p.rule, func(t *testing.T) {
			p.shape.proxied = true
			p.shape.startTogether = true
			p.shape.partitions = 64
			p.shape.program = program
			p.shape.env = []string{"DHT_FAILPOINT=" + p.rule}
			r := newRun(t, &report{Seed: seed}, p.shape)
			r.workload.stop() // the fault has its own clients

			for range maxInjections {
				if !r.settle() || !r.inject(possibleFaults(r.cluster, p.fault)[0], true) {
					r.saveArtifacts()
					return
				}

				violations, err := r.workload.history.Check()
				harness.Must(t, err)
				violations = slices.DeleteFunc(violations, func(f lincheck.Violation) bool { return f.Unsure })
				if len(violations) > 0 {
					r.log("caught: %v", violations[0])
					return
				}
			}
			t.Errorf("not caught by %d faults", maxInjections)
		})
	}
}

// TestPlantedTransactionFaultsAreCaught runs nodes with one rule of the transaction protocol disabled. The ordinary
// workloads must show a violation.
func TestPlantedTransactionFaultsAreCaught(t *testing.T) {
	seed, program := soak.Seed(t), harness.Build(t, "failpoints")
	for rule, symptom := range map[string]string{
		"skip barrier":    "groups of keys: no order",
		"check unlocked":  "and no overdraft",
		"ignore receipts": "a repeat of it",
	} {
		t.Run(rule, func(t *testing.T) {
			s := shape{nodes: 3, partitions: 64, proxied: true, program: program, env: []string{"DHT_FAILPOINT=" + rule}}
			for i := range uint64(maxInjections) {
				violations := txnViolations(t, seed+i, s)
				if n := slices.IndexFunc(violations, func(v string) bool { return strings.Contains(v, symptom) }); n >= 0 {
					t.Logf("caught by run %d: %s", i+1, violations[n])
					return
				}
			}
			t.Errorf("not caught by %d runs", maxInjections)
		})
	}
}

// txnViolations returns the violations that the transactional workloads find in a short run.
func txnViolations(t *testing.T, seed uint64, s shape) []string {
	fake := &fakeTest{T: t}
	defer fake.runCleanups()
	r := newRun(fake, &report{Seed: seed}, s)
	t.Cleanup(func() { os.RemoveAll(r.dir) })
	// One slow link spreads the steps of a transaction over time, so that other requests get between them.
	members := r.cluster.members
	r.cluster.net.Set(faultinject.Rule{Delay: 20 * time.Millisecond}, faultinject.RoutesBetween(names(members[0]), names(members[1]))...)
	time.Sleep(8 * time.Second)
	r.workload.stop()
	r.checkTxnHistories()
	return r.Violations
}

// TestChecksCatchPrimaryDroppingFollowerWithoutConfirmation runs primaries that drop a follower without confirmation by another node. The
// history stays linearizable, but a node that flaps and dies leaves its partitions unavailable.
func TestChecksCatchPrimaryDroppingFollowerWithoutConfirmation(t *testing.T) {
	seed := soak.Seed(t)
	r := newFailingRun(t, seed, shape{
		nodes: 3, partitions: 64, durable: true, proxied: true, startTogether: true, zoned: true, zonesConfigured: true, failOnDataLoss: true,
		program: harness.Build(t, "failpoints"), env: []string{"DHT_FAILPOINT=drop anyone"},
	})
	r.injectUntilViolation("a zone flaps, then dies", maxInjections)
	if got := fmt.Sprint(r.Violations); !strings.Contains(got, dataLossAdvice) {
		t.Fatalf("not caught by %d faults: want a partition that only the dead node has, got %.500s", len(r.Faults), got)
	}
	t.Logf("caught by fault %d: %.500s", len(r.Faults), r.Violations[0])
}

// TestChecksDetectNodeThatBootstrapsAloneOrDisplacesLiveNode runs nodes that bootstrap without the other founders, or that let a clone replace
// a live node.
func TestChecksDetectNodeThatBootstrapsAloneOrDisplacesLiveNode(t *testing.T) {
	t.Parallel()
	seed, program := soak.Seed(t), harness.Build(t, "failpoints")
	for _, p := range []struct{ rule, fault, symptom string }{
		{"bootstrap alone", "start one empty and cut off", "a cluster of its own"},
		{"admit copies", "run a copy of a live node", "a copy has displaced"},
	} {
		t.Run(p.rule, func(t *testing.T) {
			r := newFailingRun(t, seed, shape{
				nodes: 3, partitions: 64, durable: true, proxied: true, program: program, env: []string{"DHT_FAILPOINT=" + p.rule},
			})
			r.workload.stop() // the faults have their own checks
			r.inject(possibleFaults(r.cluster, p.fault)[0], true)
			if got := fmt.Sprint(r.Violations); !strings.Contains(got, p.symptom) {
				t.Errorf("not caught: want %q, got %.500s", p.symptom, got)
			}
		})
	}
}

// TestChecksCatchMisconfiguredBalancerProxyOrZones runs correct nodes with a load balancer that ignores /readyz, a proxy that hides
// truncation, or an operator who configures no zones. The checks must notice each. Otherwise the faults that involve
// them would prove nothing.
func TestChecksCatchMisconfiguredBalancerProxyOrZones(t *testing.T) {
	seed := soak.Seed(t)

	for _, p := range []struct {
		fault      string
		injections int
		shape      shape
	}{
		{"leave, then restart", 1, shape{nodes: 3, partitions: 64}},
		{"kill one in the middle of a list", maxInjections, shape{nodes: 3, partitions: 64}},
		{"kill a zone, whose disks are lost", maxInjections, shape{nodes: 9, partitions: 512, zoned: true, startTogether: true, failOnDataLoss: true}},
	} {
		t.Run(p.fault, func(t *testing.T) {
			p.shape.durable = true
			p.shape.faultyEnv = true
			r := newFailingRun(t, seed, p.shape)
			harness.Must(t, r.workload.preload(preloadedKeys))

			r.injectUntilViolation(p.fault, p.injections)
			r.workload.stop()

			violations, err := r.workload.history.Check()
			harness.Must(t, err)
			if len(violations) == 0 && len(r.Violations) == 0 {
				t.Fatalf("not caught by %d faults", p.injections)
			}
			t.Logf("caught: %.500s", fmt.Sprint(r.Violations, violations))
		})
	}
}

// TestChecksCatchNodeExecutingStaleRequestAfterPause injects the same pause into correct nodes and into nodes with pause detection
// disabled.
func TestChecksCatchNodeExecutingStaleRequestAfterPause(t *testing.T) {
	t.Parallel()
	seed, program := soak.Seed(t), harness.Build(t, "failpoints")
	for name, env := range map[string][]string{"correct": nil, "planted": {"DHT_FAILPOINT=ignore pauses"}} {
		t.Run(name, func(t *testing.T) {
			r := newFailingRun(t, seed, shape{
				nodes: 3, partitions: 64, durable: true, startTogether: true, program: program, failpointProgram: program, env: env,
			})
			r.workload.stop() // the fault has its own clients
			if r.settle() {
				r.inject(pauseFaults[0], true)
			}
			got := fmt.Sprint(r.Violations)
			if (env == nil && len(r.Violations) > 0) || (env != nil && !strings.Contains(got, executedAfterPause)) {
				t.Errorf("got the violations %.500s", got)
			}
		})
	}
}

// TestChecksCatchIncrementalBackupThatOmitsDeletes runs a node that omits deletions from incremental backups.
func TestChecksCatchIncrementalBackupThatOmitsDeletes(t *testing.T) {
	t.Parallel()
	r := newFailingRun(t, soak.Seed(t), shape{nodes: 1, partitions: 8, program: harness.Build(t, "failpoints"), env: []string{"DHT_FAILPOINT=omit deletes"}})
	r.workload.stop()
	r.workload.dir = t.TempDir() // a new repository, so that the first restore point is full
	r.workload.points = r.workload.newRestorePoints()
	node := r.cluster.members[0]
	harness.Must(t, node.Put("deleted", "value"))
	_, err := r.workload.points.add(t.Context(), node)
	harness.Must(t, err)
	harness.Must(t, node.Delete("deleted"))
	r.checkPoints()
	if got := fmt.Sprint(r.Violations); !strings.Contains(got, `"deleted" is "value"`) {
		t.Errorf("not caught: got the violations %.500s", got)
	}
}

// newFailingRun is like newRun, but violations are only recorded and do not fail the test.
func newFailingRun(t *testing.T, seed uint64, s shape) *run {
	fake := &fakeTest{T: t}
	var r *run
	t.Cleanup(func() {
		fake.runCleanups()
		if r != nil {
			os.RemoveAll(r.dir)
		}
	})
	r = newRun(fake, &report{Seed: seed}, s)
	return r
}

// injectUntilViolation repeats the fault whose name contains name, until it causes a violation or has run the given
// number of times.
func (r *run) injectUntilViolation(name string, times int) {
	for range times {
		if !r.settle() || !r.inject(possibleFaults(r.cluster, name)[0], true) {
			return
		}
	}
}
