package chaos

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// mostTries is how often a fault may happen until it shows something wrong. Mostly the first one does, and a test
// ends there. If only one in three did, a test would still fail by chance less than once in 100,000 runs.
const mostTries = 30

// TestLongPlantedFaultsAreCaught runs nodes that ignore one rule of the copy protocol. The answers that
// clients get during a fault must show it. docs/testing.md says why the other rules are not here.
func TestLongPlantedFaultsAreCaught(t *testing.T) {
	seed := harness.Seed(t)
	program := harness.Build(t, "failpoints")
	for _, p := range []struct {
		rule  string
		shape shape
		fault string // the beginning of its name
	}{
		{"read without lease", shape{nodes: 3}, "freeze a primary, which hears nothing"},
		{"grow uncounted", shape{nodes: 5}, "cut two copies off"},
		{"forget unknown", shape{nodes: 5}, "cut a copy off that its primary does not know"},
	} {
		t.Run(p.rule, func(t *testing.T) {
			p.shape.proxied, p.shape.together, p.shape.partitions = true, true, 64
			p.shape.program, p.shape.env = program, []string{"DHT_FAILPOINT=" + p.rule}
			r := newRun(t, &report{Seed: seed}, p.shape)
			r.traffic.stop() // the fault has clients of its own
			for range mostTries {
				if !r.settle() || !r.fault(faults(r.cluster, p.fault)[0], true) {
					r.keep()
					return
				}
				wrong, err := r.traffic.history.Check()
				harness.Must(t, err)
				wrong = slices.DeleteFunc(wrong, func(f lincheck.Fault) bool { return f.Unsure })
				if len(wrong) > 0 {
					r.log("caught: %v", wrong[0])
					return
				}
			}
			t.Errorf("not caught by %d faults", mostTries)
		})
	}
}

// TestLongAPlantedMinorityIsCaught runs nodes that drop their peers on their own word. No answer is wrong then,
// but a node that flaps and dies takes its partitions with it.
func TestLongAPlantedMinorityIsCaught(t *testing.T) {
	seed, of := harness.Seed(t), &fakeTest{T: t}
	defer of.end()
	r := newRun(of, &report{Seed: seed}, shape{
		nodes: 3, partitions: 64, durable: true, proxied: true, together: true, zoned: true, told: true, givesUp: true,
		program: harness.Build(t, "failpoints"), env: []string{"DHT_FAILPOINT=drop anyone"},
	})
	t.Cleanup(func() { os.RemoveAll(r.dir) })
	for tries := mostTries; tries > 0 && r.settle() && r.fault(faults(r.cluster, "a zone flaps, then dies")[0], true); tries-- {
	}
	if got := fmt.Sprint(r.Violations); !strings.Contains(got, giveUpAdvice) {
		t.Fatalf("not caught by %d faults: want a partition that only the dead node has, got %.500s", len(r.Faults), got)
	}
	t.Logf("caught by fault %d: %.500s", len(r.Faults), r.Violations[0])
}

// TestLongCarelessHelpersAreCaught uses a load balancer that sends clients to a node that has left, a proxy
// that takes each answer for complete, and an operator who does not tell the nodes their zones. The judge
// must notice this. Otherwise the faults with these helpers would prove nothing.
func TestLongCarelessHelpersAreCaught(t *testing.T) {
	seed := harness.Seed(t)
	for _, p := range []struct {
		fault string
		tries int
		shape shape
	}{
		{"leave, then restart", 1, shape{nodes: 3, partitions: 64}},
		{"kill one in the middle of a list", mostTries, shape{nodes: 3, partitions: 64}},
		{"kill a zone, whose disks are lost", mostTries, shape{nodes: 9, partitions: 512, zoned: true, together: true, givesUp: true}},
	} {
		t.Run(p.fault, func(t *testing.T) {
			t.Parallel()
			of := &fakeTest{T: t}
			defer of.end()
			p.shape.durable, p.shape.careless = true, true
			r := newRun(of, &report{Seed: seed}, p.shape)
			t.Cleanup(func() { os.RemoveAll(r.dir) })
			harness.Must(t, r.traffic.load(loaded))
			for tries := p.tries; tries > 0 && r.settle() && r.fault(faults(r.cluster, p.fault)[0], true); tries-- {
			}
			r.traffic.stop()
			wrong, err := r.traffic.history.Check()
			harness.Must(t, err)
			if len(wrong) == 0 && len(r.Violations) == 0 {
				t.Fatalf("not caught by %d faults", p.tries)
			}
			t.Logf("caught: %.500s", fmt.Sprint(r.Violations, wrong))
		})
	}
}
