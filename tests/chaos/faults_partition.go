package chaos

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// partitionFaults hit the copies of one partition. Each comes at the moment for which the copy protocol has a
// rule. If nodes leave out this rule, clients get a wrong answer: see planted_test.go.
var partitionFaults = []fault{
	{"freeze a primary, which hears nothing when it goes on", hasProxies, func(s *scene) {
		// Another copy has taken over meanwhile and has a new value. So the old primary must not answer reads
		// any more.
		t := s.pickTarget(func(leader *member, copies []*member) bool { return leader != copies[0] })
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, key := t.copies[0], t.key("register")
		s.net.set(rule{hold: true}, s.around(primary)...)
		s.must(primary.Freeze())
		t.await(primary.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != primary.Name })
		t.write(t.witness.Client, key, "without "+primary.Name)
		s.must(primary.Thaw())
		defer t.repeat(primary, func(client *harness.Client, _ int) { t.read(client, key) })()
		s.wait(2*time.Second, 4*time.Second)
		s.net.heal()
	}},
	{"cut two copies off as the third comes back", fiveWithProxies, func(s *scene) {
		// The third comes back behind a slow connection. When it counts as in sync, the two others are cut
		// off. So it must have everything that was acknowledged.
		t := s.pickTarget(raftStays)
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, other, late := t.copies[0], t.copies[1], t.copies[2]
		t.drop(late)
		defer t.repeat(primary, t.writeNew)()
		slow := way{primary.Name, late.Name}
		s.net.set(rule{delay: 500 * time.Millisecond, kinds: allButRaft}, slow)
		t.bringBack(late, slow)
		rest := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == primary || m == other })
		s.net.set(rule{cut: true}, both(names(primary, other), names(rest...))...)
		t.awaitServed()
		t.readAll()
		s.net.heal()
	}},
	{"cut a copy off that its primary does not know to be back", fiveWithProxies, func(s *scene) {
		// By the map the copy is in sync and may take over. So the primary must not acknowledge anything
		// without it, though Raft has not told it yet.
		t := s.pickTarget(raftStays)
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, other, late := t.copies[0], t.copies[1], t.copies[2]
		t.drop(late)
		var toThem []way
		for _, m := range s.members {
			if !slices.Contains(t.copies, m) {
				toThem = append(toThem, way{m.Name, primary.Name}, way{m.Name, other.Name})
			}
		}
		s.net.set(rule{delay: 350 * time.Millisecond, kinds: onlyRaft}, toThem...)
		t.bringBack(late)
		s.net.set(rule{hold: true, kinds: onlyRaft}, toThem...)
		s.net.set(rule{cut: true}, both(names(late), names(primary, other))...)
		defer t.repeat(primary, t.writeNew)()
		t.await(late.Name+" takes over, or is dropped", func(p *harness.Placement) bool {
			return p.Primary.Name == late.Name || !p.InSyncOn(late.Name)
		})
		t.awaitServed()
		t.readAll()
		s.net.heal()
	}},
	{"restart a new primary that Raft does not hear, thaw the old one", func(c *cluster) bool { return hasProxies(c) && c.durable },
		func(s *scene) { s.restartUnheard() }},
}

func fiveWithProxies(c *cluster) bool { return hasProxies(c) && len(c.well()) >= 5 }

// raftStays: Raft's leader is none of the copies.
func raftStays(leader *member, copies []*member) bool { return !slices.Contains(copies, leader) }

// restartUnheard freezes a primary, and another copy takes over. Then it restarts the new primary, which
// cannot reach Raft's leader after that. Meanwhile the old primary goes on. The new one must not grant it a
// lease before the map shows the new start, because only then it knows again that it took over.
func (s *scene) restartUnheard() {
	t := s.pickTarget(func(*member, []*member) bool { return true })
	if t == nil {
		return
	}
	defer afflict(t.copies...)()
	former, heir := t.copies[0], t.copies[1]
	t.witness = s.leadWithout(former, heir)
	key := t.key("register")
	t.write(former.Client, key, "by the former primary")
	s.net.set(rule{cut: true, kinds: onlyRaft}, s.around(former)...)
	s.must(former.Freeze())
	t.await(former.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != former.Name })
	t.write(heir.Client, key, "by its heir")

	// The heir hears from one node only. So it learns the changes of the map, but cannot propose any.
	var ways []way
	for _, other := range s.members {
		if other != heir && other != former {
			ways = append(ways, both(names(heir), names(other))...)
		}
	}
	s.net.set(rule{cut: true, kinds: allButRaft}, ways...)
	s.kill(heir)
	s.must(heir.launch(heir.Port))
	s.must(harness.Poll(shownWithin, func() error {
		_, err := heir.Placement(t.place)
		return err
	}))

	s.must(former.Thaw())
	defer t.repeat(former, func(client *harness.Client, _ int) { t.read(client, key) })()
	s.wait(2*time.Second, 4*time.Second)
	s.net.heal()
	s.must(heir.WaitReady(shownWithin))
}

// leadWithout cuts Raft's connections around its leader until none of these nodes is the leader. It returns
// the new leader.
func (s *scene) leadWithout(these ...*member) *member {
	for {
		leader := s.awaitLeader(s.members)
		if !slices.Contains(these, leader) {
			return leader
		}
		s.net.set(rule{cut: true, kinds: onlyRaft}, s.around(leader)...)
		s.awaitLeader(slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == leader }))
		s.net.heal()
	}
}

// awaitLeader waits until one of the members says that it leads Raft.
func (s *scene) awaitLeader(members []*member) (leader *member) {
	s.must(harness.Poll(shownWithin, func() error {
		for _, m := range members {
			if status, err := m.Raft(); err == nil && status.State == "leader" {
				leader = m
				return nil
			}
		}
		return errors.New("no member leads Raft")
	}))
	return leader
}

// shownWithin is how long the map may take to show the effect of a fault.
const shownWithin = 60 * time.Second

// target is the partition that a fault is made for.
type target struct {
	*scene
	copies    []*member // the primary first, then in the order in which they may take over
	witness   *member   // is asked for the map
	partition int
	place     string // a key of the partition that no client writes
	mark      uint32 // makes the keys of this fault unique
	keys      int    // made so far
}

// pickTarget returns a random partition whose copies suit; nil: there is none.
func (s *scene) pickTarget(suits func(leader *member, copies []*member) bool) *target {
	leader := s.mustLead()
	ring, err := leader.Ring()
	s.must(err)
	if err := ring.Unsettled(); err != nil {
		s.log("not now: %v", err)
		return nil
	}
	members, ids := make(map[string]*member), ring.Names()
	for _, m := range s.well() {
		members[m.Name] = m
	}
	for _, partition := range s.rng.Perm(len(ring.Table)) {
		t := &target{scene: s, witness: leader, partition: partition, mark: s.rng.Uint32()}
		for _, id := range ring.Table[partition].Target {
			if m := members[ids[id]]; m != nil {
				t.copies = append(t.copies, m)
			}
		}
		if len(t.copies) == replicas && suits(leader, t.copies) {
			t.place = t.key("place")
			return t
		}
	}
	s.log("no partition's copies suit")
	return nil
}

// key makes up a key of the partition. Only one goroutine at a time may call it.
func (t *target) key(prefix string) string {
	for {
		key := fmt.Sprintf("%s-%08x-%d", prefix, t.mark, t.keys)
		t.keys++
		if harness.PartitionOf(key, t.partitions) == t.partition {
			return key
		}
	}
}

// await waits until the row of the partition in the witness's map is as wanted.
func (t *target) await(what string, shows func(*harness.Placement) bool) {
	err := harness.Poll(shownWithin, func() error {
		place, err := t.witness.Placement(t.place)
		if err == nil && !shows(place) {
			err = fmt.Errorf("partition %d: %+v", t.partition, place)
		}
		return err
	})
	if err != nil {
		t.must(fmt.Errorf("wait until %s: %w", what, err))
	}
}

// awaitServed waits until a read of the partition is answered through the witness.
func (t *target) awaitServed() {
	t.must(harness.PollEvery(20*time.Millisecond, servedWithin, func() error {
		_, _, err := t.witness.Get(t.place)
		return err
	}))
}

// drop cuts a copy off until the map has it out of sync.
func (t *target) drop(m *member) {
	t.net.set(rule{cut: true}, t.around(m)...)
	t.await(m.Name+" is dropped", func(p *harness.Placement) bool { return !p.InSyncOn(m.Name) })
}

// bringBack connects a copy again, and waits until the map has it in sync. Some ways keep their rules.
func (t *target) bringBack(m *member, but ...way) {
	ways := slices.DeleteFunc(t.around(m), func(w way) bool { return slices.Contains(but, w) })
	t.net.set(rule{}, ways...)
	t.await(m.Name+" is back", func(p *harness.Placement) bool { return p.InSyncOn(m.Name) })
}

// repeat calls f every 2 ms, with a client of a node, until stop is called. stop waits for the last call. At
// this rate a copy that is half a second behind lacks some hundred writes.
func (t *target) repeat(through *member, f func(client *harness.Client, n int)) (stop func()) {
	var running sync.WaitGroup
	client, stopped := through.newClient(), make(chan struct{})
	running.Go(func() {
		defer client.Close()
		for n := 0; ; n++ {
			select {
			case <-stopped:
				return
			case <-time.After(2 * time.Millisecond):
			}
			f(client, n)
		}
	})
	return func() {
		close(stopped)
		running.Wait()
	}
}

// writeNew writes a new register of the partition.
func (t *target) writeNew(client *harness.Client, n int) {
	t.write(client, t.key("register"), fmt.Sprint(n))
}

// readAll reads all registers of this fault through the witness. Call it before the network is whole again.
// After that, a copy that comes back can write again what the others have lost.
func (t *target) readAll() {
	keys := slices.DeleteFunc(t.history.Keys(), func(key string) bool {
		return !strings.HasPrefix(key, fmt.Sprintf("register-%08x-", t.mark))
	})
	t.must(harness.EachKey(keys, 8, func(_ int, key string) error {
		t.read(t.witness.Client, key)
		return nil
	}))
}

// write writes a register, and the history notes what became of it.
func (t *target) write(client *harness.Client, key, value string) {
	_, _, _ = harness.Send(t.history, faultClient, client, lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
}

func (t *target) read(client *harness.Client, key string) {
	_, _, _ = harness.Send(t.history, faultClient+1, client, lincheck.Input{Kind: lincheck.Read, Key: key})
}
