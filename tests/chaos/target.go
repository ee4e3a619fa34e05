package chaos

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// mapChangeTimeout is how long the map may take to show the effect of a fault.
const mapChangeTimeout = 60 * time.Second

// target is the partition that a replication fault acts on.
type target struct {
	*faultState
	replicas  []*member // the primary first, then in the order in which they may take over
	observer  *member   // the member whose partition map the fault consults
	partition int
	probeKey  string // a key of the partition that no client writes
	nonce     uint32 // makes the keys of this fault unique
	nextKey   int    // counter for newKey
}

// pickTarget returns a random partition whose replicas pass accept, or nil if there is none or the map is unsettled.
func (s *faultState) pickTarget(accept func(leader *member, replicas []*member) bool) *target {
	leader := s.mustLeader()
	ring, err := leader.Ring()
	s.must(err)
	if err := ring.Unsettled(); err != nil {
		s.log("not now: %v", err)
		return nil
	}

	members := make(map[string]*member)
	ids := ring.Names()
	for _, m := range s.healthy() {
		members[m.Name] = m
	}

	for _, partition := range s.rng.Perm(len(ring.Table)) {
		t := &target{faultState: s, observer: leader, partition: partition, nonce: s.rng.Uint32()}
		for _, id := range ring.Table[partition].Target {
			if m := members[ids[id]]; m != nil {
				t.replicas = append(t.replicas, m)
			}
		}
		if len(t.replicas) == replicas && accept(leader, t.replicas) {
			t.probeKey = t.newKey("place")
			return t
		}
	}

	s.log("no partition has suitable replicas")
	return nil
}

// newKey returns a new key in the partition. It is not safe for concurrent use.
func (t *target) newKey(prefix string) string {
	for {
		key := fmt.Sprintf("%s-%08x-%d", prefix, t.nonce, t.nextKey)
		t.nextKey++
		if harness.PartitionOf(key, t.partitions) == t.partition {
			return key
		}
	}
}

// await waits until the partition's placement in the observer's map satisfies cond.
func (t *target) await(what string, cond func(*harness.Placement) bool) {
	err := harness.Poll(mapChangeTimeout, func() error {
		place, err := t.observer.Placement(t.probeKey)
		if err == nil && !cond(place) {
			err = fmt.Errorf("partition %d: %+v", t.partition, place)
		}
		return err
	})
	if err != nil {
		t.must(fmt.Errorf("wait until %s: %w", what, err))
	}
}

// awaitServed waits until a read of the partition succeeds through the observer.
func (t *target) awaitServed() {
	t.must(harness.PollEvery(20*time.Millisecond, failoverTimeout, func() error {
		_, _, err := t.observer.Get(t.probeKey)
		return err
	}))
}

// drop cuts a replica off, and waits until it has left the in-sync set.
func (t *target) drop(m *member) {
	t.net.Set(faultinject.Rule{Cut: true}, t.routesAround(m)...)
	t.await(m.Name+" is dropped", func(p *harness.Placement) bool { return !p.InSyncOn(m.Name) })
}

// reconnect restores m's routes, apart from those in except, and waits until m is back in the in-sync set.
//
// It returns false if the partition has moved, so that the fault cannot continue. A partition can legitimately move for
// two reasons: m may have been replaced while it was down and been given different partitions on its return, or a
// primary on a slow link may have handed over its role.
func (t *target) reconnect(m *member, except ...faultinject.Route) bool {
	routes := slices.DeleteFunc(t.routesAround(m), func(rt faultinject.Route) bool { return slices.Contains(except, rt) })
	t.net.Set(faultinject.Rule{}, routes...)
	moved := false
	t.await(m.Name+" is back", func(p *harness.Placement) bool {
		moved = p.Primary.Name != t.replicas[0].Name || !t.isPlannedOn(m)
		return moved || p.InSyncOn(m.Name)
	})
	if moved {
		t.log("partition %d has moved while %s was away", t.partition, m.Name)
	}
	return !moved
}

// isPlannedOn reports whether the observer's partition map assigns a replica of the partition to m.
func (t *target) isPlannedOn(m *member) bool {
	ring, err := t.observer.Ring()
	t.must(err)
	names := ring.Names()
	return slices.ContainsFunc(ring.Table[t.partition].Target, func(id string) bool { return names[id] == m.Name })
}

// startLoop calls f every 2 ms with a client of a node, until stop is called; stop waits for the last call. At this
// rate, a replica that lags by half a second lacks a few hundred writes.
func (t *target) startLoop(through *member, f func(client *harness.Client, n int)) (stop func()) {
	var wg sync.WaitGroup
	client := through.newClient()
	stopped := make(chan struct{})
	wg.Go(func() {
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
		wg.Wait()
	}
}

// writeNew writes n to a new key in the partition, and records the write in the history.
func (t *target) writeNew(client *harness.Client, n int) {
	t.write(client, t.newKey("register"), fmt.Sprint(n))
}

// readAll reads all of this fault's registers through the observer. Call it before the network is restored, because a
// returning replica could bring back lost writes and hide the loss.
func (t *target) readAll() {
	keys := slices.DeleteFunc(t.history.Keys(), func(key string) bool {
		return !strings.HasPrefix(key, fmt.Sprintf("register-%08x-", t.nonce))
	})
	t.must(harness.EachKey(keys, 8, func(_ int, key string) error {
		t.read(t.observer.Client, key)
		return nil
	}))
}

// write writes a register. The outcome goes into the history, which is checked later.
func (t *target) write(client *harness.Client, key, value string) {
	_, _, _ = harness.Send(t.history, faultClient, client, lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
}

func (t *target) read(client *harness.Client, key string) {
	_, _, _ = harness.Send(t.history, faultClient+1, client, lincheck.Input{Kind: lincheck.Read, Key: key})
}
