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

// crashPoint kills some machines, like kill -9, at the n-th step of any of them. Their disks keep what was synced,
// and what they have sent arrives.
type crashPoint struct {
	machines *machines

	mu      sync.Mutex
	victims []string
	at      int            // the step to end at; 0: none
	steps   map[string]int // of each node, since watch
	crashed chan struct{}  // closed when the victims are dead
}

// newCrashPoint returns one for machines that have not been opened yet.
func newCrashPoint(m *machines) *crashPoint {
	p := &crashPoint{machines: m, steps: make(map[string]int), crashed: make(chan struct{})}
	m.beforeSync = p.step
	for _, name := range m.names {
		m.setDisk(name, vfs.NewCrashableMem())
	}
	m.c.net.onSend(func(from string) { p.step(strings.TrimSuffix(from, ":1")) })
	return p
}

// watch starts to count steps, and kills the victims at their step at. With 0 it only counts.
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

// someSteps is the number of steps at which each role is killed, without -every-step.
const someSteps = 2

// scenario is a change to a cluster of nodes with disks, each named by one letter. It runs many times, and each time
// some nodes are killed at another step. A step is anything that a node stores or sends.
type scenario struct {
	nodes string
	actor string        // the node that runs change
	down  time.Duration // how long killed nodes stay down; downTime
	// replaceAfter is Config.ReplaceAfter of all nodes. A join is given up after this time.
	replaceAfter  time.Duration
	retireOnLeave bool
	before        func(*machines)
	change        func(*machines)
	// after checks the result, when the dead nodes have started again and have nothing left to do.
	after func(*machines)
}

// downTime is the default of scenario.down.
const downTime = 3 * time.Second

// role says which nodes crash, by the state of the cluster before the change.
type role struct {
	name  string
	nodes func(*cluster) []string
}

// is is the role of certain nodes.
func is(name string, nodes ...string) role {
	return role{name, func(*cluster) []string { return nodes }}
}

// theLeader is the role of Raft's leader.
func theLeader(members ...string) role {
	return role{"the leader", func(c *cluster) []string {
		for _, name := range members {
			if c.isLeader(name) {
				return []string{name}
			}
		}
		return members[:1]
	}}
}

// run makes each role crash at some steps, or at every step. In the gate one role crashes, once.
func (s scenario) run(t *testing.T, roles ...role) {
	t.Parallel()
	random := rand.New(rand.NewPCG(soak.Seed(t), xxhash.Sum64String(t.Name()))) // or all scenarios would pick alike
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

// once runs the scenario, and kills the first role at step at, if the change gets that far; 0 kills none. It returns
// how many steps each role has taken during the change.
func (s scenario) once(t *testing.T, at int, roles ...role) (steps []int) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 4
		names := strings.Split(s.nodes, "")
		m := newMachines(c, dir, names...)
		m.replaceAfter = s.replaceAfter
		m.retireOnLeave = s.retireOnLeave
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

// restart restarts the killed nodes. If the actor is among them, it first waits for its change to return.
func (m *machines) restart(dead []string, actor string, done <-chan struct{}) {
	for _, name := range dead {
		if m.c.node(name) != nil { // else the change closes it
			m.c.crash(name)
		}
	}
	if slices.Contains(dead, actor) {
		<-done
	}
	for _, name := range dead {
		// Only now, because a sync that began before the kill may end after it, and its caller sees a success.
		m.setDisk(name, m.disk(name).survivingFiles())
		m.open(name)
	}
}
