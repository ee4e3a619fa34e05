package simulation

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/tests/soak"
)

// crashPoint kills a set of nodes, like kill -9, once they have together taken a given number of steps. A step is a
// durable disk operation or a network write. Synced data survives, and data already sent is delivered.
type crashPoint struct {
	machines *machines

	mu      sync.Mutex
	victims []string
	at      int            // step at which to kill the victims; 0 means never
	steps   map[string]int // steps per node since watch was called
	crashed chan struct{}  // closed when the victims are dead
}

// newCrashPoint must be called before the nodes of m are opened.
func newCrashPoint(m *machines) *crashPoint {
	p := &crashPoint{machines: m, steps: make(map[string]int), crashed: make(chan struct{})}
	m.beforeSync = p.step
	for _, name := range m.names {
		m.setDisk(name, vfs.NewCrashableMem())
	}
	m.c.net.onSend(func(from string) { p.step(strings.TrimSuffix(from, ":1")) })
	return p
}

// watch resets the step counts, and schedules the kill for the given step. If at is 0, steps are only counted.
func (p *crashPoint) watch(victims []string, at int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.victims, p.at = victims, at
	clear(p.steps)
}

// stepsOf returns how many steps the nodes have taken since watch.
func (p *crashPoint) stepsOf(names []string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.countLocked(names)
}

func (p *crashPoint) countLocked(names []string) int {
	sum := 0
	for _, name := range names {
		sum += p.steps[name]
	}
	return sum
}

// disarm prevents a later kill, and reports whether the victims are dead.
func (p *crashPoint) disarm() (crashed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.at = 0
	select {
	case <-p.crashed:
		return true
	default:
		return false
	}
}

// step is called before a node stores or sends something.
func (p *crashPoint) step(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steps[name]++
	if p.at == 0 || !slices.Contains(p.victims, name) || p.countLocked(p.victims) != p.at {
		return
	}
	for _, victim := range p.victims {
		p.machines.disk(victim).cutPower()
		p.machines.c.net.kill(victim + ":1")
	}
	close(p.crashed)
}

var everyStepFlag = flag.Bool("every-step", false, "crash at every step of joins, leaves and take-overs, not only at some")

// someSteps is how many crash points a soak run tries for each group of nodes (role), unless -every-step is set.
const someSteps = 2

// scenario describes a change, such as a join, to a cluster of nodes with disks and one-letter names. It runs
// repeatedly, killing some nodes at a different step (see crashPoint) each time.
type scenario struct {
	nodes string
	actor string        // the node that runs change
	down  time.Duration // how long killed nodes stay down; 0 means downTime
	// replaceAfter is Config.ReplaceAfter of all nodes. An unfinished join is abandoned after this time.
	replaceAfter time.Duration
	before       func(*machines)
	change       func(*machines)
	// after checks the result, once the killed nodes have restarted and all joins and leaves have finished.
	after func(*machines)
}

// downTime is how long killed nodes stay down by default.
const downTime = 3 * time.Second

// role selects the nodes to crash, based on the cluster's state before the change.
type role struct {
	name  string
	nodes func(*cluster) []string
}

func fixedRole(name string, nodes ...string) role {
	return role{name, func(*cluster) []string { return nodes }}
}

func leaderRole(members ...string) role {
	return role{"the leader", func(c *cluster) []string {
		for _, name := range members {
			if c.isLeader(name) {
				return []string{name}
			}
		}
		return members[:1]
	}}
}

// run crashes one random role at one random step. With the soak tag it crashes every role at someSteps steps, and with
// -every-step at every step.
func (s scenario) run(t *testing.T, roles ...role) {
	t.Parallel()
	random := rand.New(rand.NewPCG(soak.Seed(t), xxhash.Sum64String(t.Name()))) // the name varies the choices between scenarios
	steps := s.once(t, 0, roles...)
	if !soak.Enabled && !*everyStepFlag {
		i := random.IntN(len(roles))
		at := 1 + random.IntN(steps[i])
		t.Logf("%s at step %d of %d", roles[i].name, at, steps[i])
		s.once(t, at, roles[i])
		return
	}
	for i, r := range roles {
		t.Run(r.name, func(t *testing.T) {
			count := min(steps[i], someSteps)
			if *everyStepFlag {
				count = steps[i]
			}
			t.Logf("%d of %d steps", count, steps[i])
			for k := range count {
				at := 1 + (k*steps[i]+random.IntN(steps[i]))/count
				t.Run(fmt.Sprintf("step %d", at), func(t *testing.T) { s.once(t, at, r) })
			}
		})
	}
}

// once runs the scenario one time. If the change reaches the given step, the nodes of roles[0] are killed there; step 0
// means no kill. The result is the number of steps that each role took during the change.
func (s scenario) once(t *testing.T, at int, roles ...role) (steps []int) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 4
		names := strings.Split(s.nodes, "")
		m := newMachines(c, dir, names...)
		m.replaceAfter = s.replaceAfter
		crash := newCrashPoint(m)
		for _, name := range names {
			m.open(name)
			c.awaitReady(c.node(name))
		}
		s.before(m)

		var members [][]string
		for _, r := range roles {
			members = append(members, r.nodes(c))
		}
		dead := members[0]
		crash.watch(dead, at)

		done := make(chan struct{})
		go func() {
			defer close(done)
			s.change(m)
		}()
		select {
		case <-done:
		case <-crash.crashed:
			if !slices.Contains(dead, s.actor) {
				time.Sleep(cmp.Or(s.down, downTime))
			}
		}

		for _, nodes := range members {
			steps = append(steps, crash.stepsOf(nodes))
		}
		if crash.disarm() {
			m.restart(dead, s.actor, done)
		}
		<-done

		for _, name := range names {
			if c.node(name) == nil {
				m.open(name)
			}
		}

		c.awaitDone(names)
		for _, name := range names {
			c.eventually(time.Minute, "ready, or alone after a leave", func() error {
				if err := c.node(name).Ready(); !errors.Is(err, node.ErrLeft) {
					return err
				}
				return nil
			})
		}

		s.after(m)
	})
	return steps
}

// restart restarts the killed nodes. If actor is among them, restart first waits for scenario.change to return.
func (m *machines) restart(dead []string, actor string, done <-chan struct{}) {
	for _, name := range dead {
		if m.c.node(name) != nil { // otherwise scenario.change is closing the node
			m.c.crash(name)
		}
	}
	if slices.Contains(dead, actor) {
		<-done
	}
	for _, name := range dead {
		// Copy the files only after the node has closed. A sync that began before the kill may still complete and
		// report success.
		m.setDisk(name, m.disk(name).survivingFiles())
		m.open(name)
	}
}
