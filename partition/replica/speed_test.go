package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// rolesOf returns how many partitions a node leads, and of how many it has a copy in sync.
func rolesOf(w *world, id partition.NodeID) (leads, inSync int) {
	for _, row := range w.authority.latest().Table {
		if row.Primary == id {
			leads++
		}
		if slices.Contains(row.InSync, id) {
			inSync++
		}
	}
	return leads, inSync
}

// withSpareCopies is a settled world in which each partition can do without one copy.
func withSpareCopies(t *testing.T, seed uint64) *world {
	w := peaceful(seed)
	for i := range w.authority.latest().Table {
		w.authority.latest().Table[i].MinInSync = simReplicas - 1
	}
	w.until(t, "settled", w.settled)
	return w
}

// let lets time pass.
func (w *world) let(t *testing.T, d time.Duration) {
	t.Helper()
	if err := w.runUntil(w.now + d); err != nil {
		t.Fatal(err)
	}
}

// A node with a slow disk leads nothing and is in no in-sync set, for as long as its disk is slow.
func TestASlowNodeIsLeftOutUntilItIsFastAgain(t *testing.T) {
	for seed := range uint64(10) {
		w := withSpareCopies(t, 3001+2*seed) // odd: the times are the ones of Normal, except for SlowCooldown
		slow := w.node(w.authority.latest().Table[0].Primary)
		slow.lag = 700 * time.Millisecond
		w.until(t, "left out", func() bool { leads, inSync := rolesOf(w, slow.id); return leads+inSync == 0 })
		version := w.authority.latest().Version
		w.let(t, time.Minute) // 20 times SlowCooldown
		if now := w.authority.latest().Version; now != version {
			t.Errorf("seed %d: the map has changed from version %d to %d while the disk was slow", w.seed, version, now)
		}
		slow.lag = 0
		w.until(t, "settled again", w.settled)
	}
}

// With few clients a disk is slow, too.
func TestASlowDiskIsFoundWithoutWrites(t *testing.T) {
	w := withSpareCopies(t, 3001)
	w.quiet = true
	w.let(t, 5*time.Second)
	slow := w.node(w.authority.latest().Table[0].Primary)
	slow.lag = 700 * time.Millisecond
	w.until(t, "left out", func() bool { leads, inSync := rolesOf(w, slow.id); return leads+inSync == 0 })
}

// If all copies are slow, the reason is the load.
func TestCopiesThatAreAllSlowStay(t *testing.T) {
	for seed := range uint64(10) {
		w := peaceful(4001 + 2*seed)
		w.until(t, "settled", w.settled)
		before := w.authority.latest().Version
		for _, n := range w.nodes {
			n.lag = 400 * time.Millisecond
		}
		w.let(t, time.Minute)
		if now := w.authority.latest(); now.Version != before {
			t.Errorf("seed %d: got ring version %d, want %d as before: %+v", w.seed, now.Version, before, now.Table)
		}
	}
}

// A slow copy is better than none.
func TestASlowNodeIsUsedWhereCopiesAreMissing(t *testing.T) {
	w := withSpareCopies(t, 3001)
	row := w.authority.latest().Table[0]
	slow, dead := w.node(row.Target[1]), w.node(row.Target[2])
	slow.lag = 700 * time.Millisecond
	w.until(t, "left out", func() bool { return !slices.Contains(w.authority.latest().Table[0].InSync, slow.id) })
	dead.dead = true
	dead.crash()
	w.until(t, "used again", func() bool { return slices.Contains(w.authority.latest().Table[0].InSync, slow.id) })
	w.let(t, time.Minute)
	if now := w.authority.latest().Table[0]; now.IsShort() {
		t.Errorf("one copy is dead and one is slow: %+v", now)
	}
}

// A path with a wrong MTU lets beacons through and loses data. Clients of the other nodes notice it for a few
// seconds at most.
func TestANodeThatDataDoNotReachStopsNoWrites(t *testing.T) {
	paths := map[string]func(w *world, bad, other partition.NodeID){
		"to the node":   func(w *world, bad, other partition.NodeID) { w.narrow[[2]partition.NodeID{other, bad}] = true },
		"from the node": func(w *world, bad, other partition.NodeID) { w.narrow[[2]partition.NodeID{bad, other}] = true },
		"both ways": func(w *world, bad, other partition.NodeID) {
			w.narrow[[2]partition.NodeID{other, bad}], w.narrow[[2]partition.NodeID{bad, other}] = true, true
		},
	}
	for name, narrow := range paths {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(10) {
				w := withSpareCopies(t, 5001+2*seed)
				bad := w.authority.latest().Table[0].Primary
				for _, n := range w.nodes {
					if n.id != bad {
						narrow(w, bad, n.id)
					}
				}
				w.let(t, 20*time.Second)
				if leads, inSync := rolesOf(w, bad); leads+inSync > 0 {
					t.Errorf("seed %d: after 20 s the node still leads %d partitions and is in %d in-sync sets", w.seed, leads, inSync)
				}
				version, failed, written := w.authority.latest().Version, w.overdue, w.truth.writes
				w.let(t, time.Minute)
				if now := w.authority.latest().Version; now != version || w.overdue > failed+3 || w.truth.writes < written+100 {
					t.Errorf("seed %d: in a minute %d operations failed, %d writes were answered, and the map went from version %d to %d",
						w.seed, w.overdue-failed, w.truth.writes-written, version, now)
				}
				clear(w.narrow)
				w.until(t, "settled again", w.settled)
			}
		})
	}
}

// A store needs longer for its first batches after a start. Then a quiet node measures its disk every 5 s only, and a
// node that gets copies does not measure it at all. The first batches must not count for so long.
func TestAFewSlowBatchesDoNotMakeANodeSlow(t *testing.T) {
	for _, getsCopies := range []bool{false, true} {
		w := withSpareCopies(t, 3001)
		w.quiet = true
		w.let(t, 5*time.Second)
		n := w.nodes[0].core
		for range 3 {
			n.StoreProbed(300*time.Millisecond, n.now)
		}
		for range 300 {
			if getsCopies {
				n.health.OnWritesStarted(1, n.now)
				n.health.OnStored(health.Batch{Writes: 1, HasChunk: true}, n.now)
			}
			w.let(t, 100*time.Millisecond)
			if n.health.IsSlow() {
				t.Fatalf("gets copies %v: after three slow batches the node counts as slow", getsCopies)
			}
		}
	}
}
