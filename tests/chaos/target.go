package chaos

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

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
