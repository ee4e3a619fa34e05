package node

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/soak"
)

var (
	simFlag     = flag.Duration("sim", soak.Size(2*time.Minute, 20*time.Minute), "simulated time of the random test")
	pauseFlag   = flag.Duration("pause", 400*time.Millisecond, "the longest pause between two operations of a client in the random test")
	latencyFlag = flag.Duration("latency", time.Millisecond, "the longest that bytes are on their way in the random test")
)

func TestChurnFailsNoRequest(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 5)
		c.startAll(names...)
		c.join("n2", "n1")
		c.join("n3", "n1")
		w := startWorkload(c, s, workInterval, "n1", "n2", "n3")
		b := startBank(w, s)

		for _, change := range []struct {
			name  string
			joins bool
		}{
			{"n4", true}, {"n1", false}, {"n5", true}, {"n1", true}, {"n2", false},
			{"n3", false}, {"n2", true}, {"n3", true}, {"n4", false}, {"n4", true},
		} {
			members := c.members(w.main)
			w.use(append(members, change.name))
			if change.joins {
				c.join(change.name, members...)
			} else {
				c.leave(change.name)
			}
			w.use(c.members(w.main))
			time.Sleep(soak.Size(2*time.Second, 5*time.Second))
		}

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.expectPeers(names...)
		b.check(names)
		for _, err := range b.failed {
			t.Errorf("failed: %v", err)
		}
	})
}

func TestJoinsLeavesAndFaultsAtRandom(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.drift, c.maxClockOffset = 0.05, 5*time.Minute
		c.zones = [][]string{{"n1", "n5"}, {"n2", "n6"}, {"n3", "n4", "n7"}}
		c.indexStepDelay = 300 * time.Millisecond
		names := numbered("n", 7)
		m := startMachines(c, dir, names[:4]...)
		c.startAll(names[4:]...)
		for _, name := range names[1:5] {
			c.join(name, "n1")
		}

		c.net.slow(*latencyFlag)
		w := startWorkload(c, s, *pauseFlag, names[:5]...)
		b := startBank(w, s)
		keys := startTree(w, s, 100)
		backups := startBackups(b, s, 30*time.Second)
		f := startFaults(c, s, w.main, m)
		h := &churn{c: c, w: w, f: f, names: names, r: rand.New(rand.NewPCG(s, 100)), own: make(map[string]string)}

		length := *simFlag
		start := time.Now()
		nextPause := time.Duration(h.r.Int64N(int64(pauseLength / 2)))
		for nextLog := time.Hour; time.Since(start) < length; {
			time.Sleep(time.Duration(10+h.r.IntN(40)) * time.Second)
			h.turn()

			// The pause comes about once an hour, if it fits, because it keeps joins and leaves from their turns.
			elapsed := time.Since(start)
			if elapsed >= nextPause && elapsed+pauseLength <= length && h.pauseMember() {
				nextPause = elapsed + time.Hour
			}

			if h.refusalsInARow > maxRefusals {
				t.Fatalf("%d joins and leaves in a row refused, after %v; %v; %v", h.refusalsInARow, time.Since(start), h, h.refused[len(h.refused)-1])
			}
			if time.Since(start) >= nextLog {
				t.Logf("%v: %v; %v", nextLog, h, f)
				nextLog += time.Hour
			}
		}

		f.end()
		h.bringBack()
		w.use(c.members(w.main)) // at the last turn all of them may have been down
		t.Logf("%v; %v", h, f)
		c.awaitDone(names)
		w.end()

		keys.check()
		members := c.members(w.main)
		c.awaitOneMap(members)
		for key, value := range h.own {
			c.expect(key, value, members...)
		}
		w.expectOnce(members...)
		b.check(members)
		backups.check(members)
		c.awaitNoIntents(names...)

		ring := c.node(members[0]).Ring()
		if slices.ContainsFunc(ring.Table, func(row partition.Row) bool { return row.ResetAt > 0 }) {
			t.Error("a partition was given up, and nobody has said so")
		}
		t.Logf("ring version %d", ring.Version)
	})
}

// churn makes nodes join and leave, up to three at once.
type churn struct {
	c     *cluster
	w     *workload
	f     *faults
	names []string
	r     *rand.Rand

	mu                      sync.Mutex
	joins, leaves, kills    int
	rejoins, cutOff, copies int
	pauses                  int
	refused                 []error
	refusalsInARow          int
	own                     map[string]string // what standalone nodes wrote and brought to the cluster
}

func (h *churn) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return fmt.Sprintf("%d joins, %d leaves, %d lost, %d restarted empty, %d of them cut off, %d copied, %d paused, %d refused",
		h.joins, h.leaves, h.kills, h.rejoins, h.cutOff, h.copies, h.pauses, len(h.refused))
}

const (
	minMembers  = 3  // stay in the cluster
	maxRefusals = 20 // in a row, before the cluster counts as stuck
)

// turn makes some standalone nodes join and some members leave, all at once. Sometimes it then kills a node that has
// no disk, or starts a copy of one that has.
func (h *churn) turn() {
	members := h.c.members(h.w.main)
	using := slices.Clone(members)
	staying := slices.DeleteFunc(slices.Clone(members), func(name string) bool {
		n := h.c.node(name)
		return n == nil || n.state.Get().Leave != nil // a kill has interrupted the last leave
	})

	var joining []string
	var wg sync.WaitGroup
	for _, i := range h.r.Perm(len(h.names))[:1+h.r.IntN(3)] {
		name := h.names[i]
		n, alone := h.c.node(name), !slices.Contains(members, name)
		switch {
		case n == nil:
		case alone:
			joining = append(joining, name)
		case len(staying) > minMembers:
			staying = slices.DeleteFunc(staying, func(other string) bool { return other == name })
			wg.Go(func() { h.record(n, h.leave(n)) })
		}
	}

	for _, name := range joining {
		// The targets are only nodes that stay. Through a leaver, the joiner would later merge that node's stale
		// replicas, and resurrect deleted keys.
		using = append(using, name)
		n, targets, keys := h.c.node(name), h.shuffled(staying), []string{h.w.key(h.r), h.w.key(h.r)}
		wg.Go(func() { h.record(n, h.join(n, targets, keys)) })
	}

	h.w.use(using)
	wg.Wait()
	// A node whose join was refused is no longer used. Each write there stays open, and hundreds overwhelm the checker.
	h.w.use(h.c.members(h.w.main))

	switch h.r.IntN(6) {
	case 0, 1:
		h.lose()
	case 2:
		h.copyMember()
	}
	h.w.use(h.c.members(h.w.main))
}

func (h *churn) shuffled(names []string) []string {
	names = slices.Clone(names)
	h.r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// record counts the result of a join or leave. At a node that was killed, any result is fine.
func (h *churn) record(n *Node, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-n.Done():
		return
	default:
	}
	h.refusalsInARow++
	switch {
	case err == nil:
		h.refusalsInARow = 0
	case errors.Is(err, admin.ErrConflict), errors.Is(err, partition.ErrUnavailable), errors.Is(err, partition.ErrUnknown):
		h.refused = append(h.refused, err)
	default:
		h.c.t.Errorf("%s: %v", n.cfg.Name, err)
	}
}

// join writes a key to n, and changes two keys of the workload there, which may take effect with the join.
// Then n joins the first member that responds.
func (h *churn) join(n *Node, members, registers []string) error {
	h.mu.Lock()
	own := fmt.Sprintf("own-%s-%d", n.cfg.Name, h.joins)
	h.mu.Unlock()
	stored := execute(n, request{kind: put, key: own, value: contentOf(own)}).err == nil
	h.w.do(h.c.ctx, n, workClients, lincheck.Input{Kind: lincheck.Write, Key: registers[0], Value: own})
	h.w.do(h.c.ctx, n, workClients, lincheck.Input{Kind: lincheck.Remove, Key: registers[1]})
	_, err := h.c.tryJoinOf(n, members...)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.joins++
	if stored {
		h.own[own] = contentOf(own)
	}
	return nil
}

func (h *churn) leave(n *Node) error {
	ctx, cancel := timeout(10 * time.Minute)
	defer cancel()
	err := n.Leave(ctx, false)
	if err == nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.leaves++
	}
	return err
}

// lose kills a member that has no disk, so its data is gone. A new node takes its name some time later. It first
// waits until all partitions are fully replicated, so that no last replica is lost.
//
// Every other time the node is only restarted, and has to rejoin by itself. No other fault is injected then,
// because a node that no peer reaches may bootstrap a cluster.
func (h *churn) lose() {
	over := sync.OnceFunc(h.f.pause())
	defer over()           // also when the test fails, or the faults would wait for ever
	h.c.awaitDone(h.names) // with what a crash interrupted
	members := h.c.members(h.w.main)
	i := slices.IndexFunc(members, func(name string) bool { return !slices.Contains(h.f.machines.names, name) })
	if i < 0 || len(members) <= minMembers {
		return
	}
	victim := members[i]
	if len(h.c.node(victim).Ring().Peers) > len(members) {
		return // an earlier one is not replaced yet
	}
	h.c.awaitOneMap(members)
	h.c.awaitVoters(members)
	if h.rejoins <= h.kills {
		h.restartEmpty(victim)
		return
	}
	h.c.net.kill(victim + ":1")
	h.c.crash(victim)
	h.kills++
	over()
	time.Sleep(time.Duration(h.r.IntN(60)) * time.Second)
	n := h.c.open(victim)
	h.record(n, h.join(n, h.shuffled(slices.Delete(members, i, i+1)), []string{h.w.key(h.r), h.w.key(h.r)}))
}

// restartEmpty restarts a member that has no disk, half of the time cut off from the others.
func (h *churn) restartEmpty(name string) {
	h.rejoins++
	if h.r.IntN(2) == 0 {
		h.w.restartEmpty(h.r, name)
		return
	}
	h.cutOff++
	if err := h.w.startEmptyAndCutOff(name); err != nil {
		h.c.t.Error(err)
	}
}

// copyMember runs a copy of a member that has a disk. No other fault is injected then, because the copy of a node
// that does not respond may take its place.
func (h *churn) copyMember() {
	defer h.f.pause()()
	h.c.awaitDone(h.names)
	members := h.shuffled(h.c.members(h.w.main))
	i := slices.IndexFunc(members, func(name string) bool { return slices.Contains(h.f.machines.names, name) })
	if i < 0 {
		return
	}
	original := h.c.node(members[i])
	h.c.awaitReady(original)
	if len(original.Ring().Peers) > len(members) {
		return // a lost node is not replaced yet
	}
	h.c.awaitOneMap(members)
	h.c.awaitVoters(members)
	h.copies++
	if err := h.w.runCopy(h.f.machines, members[i]); err != nil {
		h.c.t.Fatal(err)
	}
}

// pauseMember pauses a member for pauseLength, and reports whether it did. That is longer than clients wait for a
// notification, so the cluster must be able to do without the member: other faults stop until it has failed over.
func (h *churn) pauseMember() bool {
	over := sync.OnceFunc(h.f.pause())
	defer over()
	h.c.awaitDone(h.names)
	members := h.shuffled(h.c.members(h.w.main))
	victim, other := members[0], members[1]
	h.c.awaitReady(h.c.node(victim))
	if len(h.c.node(victim).Ring().Peers) > len(members) {
		return false // a lost node is not replaced yet
	}
	h.c.awaitOneMap(members)
	h.c.awaitVoters(members)
	h.f.machines.take([]string{victim}) // a restart would end the pause
	defer h.f.machines.release(victim)
	h.pauses++
	h.c.pauseWithAddInBacklog(victim, other, fmt.Sprint("paused/", h.pauses), over)
	return true
}

// bringBack lets the nodes join that still have to replace lost ones.
func (h *churn) bringBack() {
	h.c.awaitDone(h.names)
	members := h.c.members(h.w.main)
	h.c.eventually(time.Minute, "there", func() error { return h.c.node(members[0]).Serving() })
	for _, p := range h.c.node(members[0]).Ring().Peers {
		if !slices.Contains(members, p.Name) {
			h.c.join(p.Name, members...)
		}
	}
}

//test:race
func TestKilledNodesComeBackWithAllThatWasAcknowledged(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 4)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.net.slow(3 * time.Millisecond)
		w := startWorkload(c, s, workInterval, names...)
		b := startBank(w, s)

		random := rand.New(rand.NewPCG(s, 300))
		kills := 0
		for range soak.Size(3, 10) {
			time.Sleep(time.Duration(random.IntN(10_000)) * time.Millisecond)
			var victims []string
			for _, i := range random.Perm(len(names))[:1+random.IntN(len(names))] {
				victims = append(victims, names[i])
			}
			kills += len(victims)

			start := m.killOrPowerOff(random)(victims)
			for _, name := range victims {
				time.Sleep(time.Duration(random.IntN(5000)) * time.Millisecond)
				start(name)
			}
			for _, name := range victims {
				c.awaitReady(c.node(name))
			}
		}

		t.Logf("%d killed", kills)
		w.end()
		c.awaitOneMap(names)
		w.expectOnce(names...)
		b.check(names)
	})
}

//test:race
func TestChurnOfTenJoinsAndLeavesAtOnce(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 11)
		c.startAll(names...)
		members, joiners := names[:6], names[6:]
		leavers, stay := members[:4], append(slices.Clone(members[4:]), joiners...)
		stay = stay[:6] // the last one leaves again
		leavers = append(slices.Clone(leavers), joiners[4])
		for _, name := range members[1:] {
			c.join(name, "n1")
		}

		data := numbered("k", 40)
		for _, k := range data {
			c.put("n1", k, k)
		}
		for _, name := range joiners {
			c.put(name, "of "+name, name)
		}

		c.net.slow(2 * time.Millisecond)
		w := startWorkload(c, s, workInterval, members[4:]...)

		var wg sync.WaitGroup
		r := rand.New(rand.NewPCG(s, 600))
		for _, name := range joiners {
			targets := slices.Clone(members)
			r.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
			wg.Go(func() {
				if _, err := c.tryJoin(name, targets...); err != nil {
					t.Errorf("%s joins: %v", name, err)
				}
			})
		}

		for _, name := range leavers[:4] {
			wg.Go(func() {
				if err := c.node(name).Leave(c.t.Context(), false); err != nil {
					t.Errorf("%s leaves: %v", name, err)
				}
			})
		}
		wg.Wait()
		c.leave(leavers[4])

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}

		c.awaitOneMap(stay)
		for _, k := range data {
			c.expect(k, k, stay...)
		}
		for _, name := range joiners {
			c.expect("of "+name, name, stay...)
		}
		for _, name := range leavers {
			c.expectPeers(name)
		}
	})
}
