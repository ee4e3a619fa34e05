package simulation

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// invariants checks the internal state of the nodes. Replication hides most bugs from clients until a second,
// well-timed fault, but the stores and the partition map show them immediately.
type invariants struct {
	world    *world
	load     *workload
	machines *machines
	timeline *timeline

	mu              sync.Mutex
	acknowledged    map[string]int // highest acknowledged value of each counter
	latest          *partition.Map
	maps            mapHistory
	lone            []loneReplica
	copies          copyCheck
	mayNeedSnapshot map[partition.ID]bool              // partitions that may legitimately need a snapshot
	changed         func(before, after *partition.Map) // set by onChange; may be nil
}

// loneReplica records a map change that left a partition with only one in-sync replica.
type loneReplica struct {
	at       time.Duration
	stays    string
	dropped  []string
	peers    int
	learners []string // nodes that were already out of sync
	// replacesPrimary is true if a follower took over. awaitsSecond is true if it may acknowledge no write alone.
	replacesPrimary, awaitsSecond bool
}

func rowOf(m *partition.Map, key string) partition.Row {
	return m.Rows[partition.Of([]byte(key), len(m.Rows))]
}

// startInvariants watches every node's partition map until the workload halts.
func startInvariants(w *world, load *workload, m *machines, tl *timeline) *invariants {
	v := &invariants{
		world: w, load: load, machines: m, timeline: tl,
		acknowledged: make(map[string]int), mayNeedSnapshot: make(map[partition.ID]bool),
	}
	v.latest = load.runningMembers()[0].Ring()
	v.maps = mapHistory{{Map: v.latest}}
	for _, name := range w.names() {
		load.spawn(func() {
			for load.sleep(workInterval) {
				if n := load.c.node(name); n != nil {
					_, _ = n.Membership().Raft.WaitFor(load.ctx, v.seeMap) // fails when the node's membership ends
				}
			}
		})
	}
	return v
}

// onChange registers f to be called as soon as any node applies a change to the partition map. f must not block.
func (v *invariants) onChange(f func(before, after *partition.Map)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.changed = f
}

func (v *invariants) seeMap(m *partition.Map) (isDone bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m.Cluster != v.load.main || m.Version <= v.latest.Version {
		return false
	}

	for p, row := range m.Rows {
		before := v.latest.Rows[p]
		if len(row.InSync) == 1 && len(before.InSync) > 1 && len(row.Target) > 2 {
			v.noteLoneLocked(before, row)
		}
		if justifiesSnapshot(before, row) {
			v.mayNeedSnapshot[partition.ID(p)] = true
		}
	}

	v.copies.see(v.latest, m, v.timeline.now())

	if v.changed != nil {
		v.changed(v.latest, m)
	}
	v.latest = m
	v.maps = append(v.maps, datedMap{m, v.timeline.now()})
	v.checkStoredLocked(v.acknowledged)
	return false
}

func (v *invariants) noteLoneLocked(before, after partition.Row) {
	lone := loneReplica{
		at: v.timeline.now(), peers: len(v.latest.Peers),
		replacesPrimary: after.Primary != before.Primary, awaitsSecond: after.MinInSync > 1,
	}
	for _, peer := range v.latest.Peers {
		switch {
		case peer.ID == after.Primary:
			lone.stays = peer.Name
		case slices.Contains(before.InSync, peer.ID):
			lone.dropped = append(lone.dropped, peer.Name)
		case slices.Contains(after.Target, peer.ID):
			lone.learners = append(lone.learners, peer.Name)
		}
	}
	v.lone = append(v.lone, lone)
}

// latestMap returns the newest partition map that any node has applied.
func (v *invariants) latestMap() *partition.Map {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.latest
}

// isMember reports whether a node appears in both the latest partition map and its own map.
func (v *invariants) isMember(n *Node) bool {
	id := n.Membership().Record.Node
	own := n.Ring()

	v.mu.Lock()
	defer v.mu.Unlock()
	return v.latest.HasPeer(id) && own != nil && own.HasPeer(id)
}

// acknowledge records the counter values that a write returned, and checks that the in-sync replicas store them.
func (v *invariants) acknowledge(sums map[string]int) {
	for _, n := range v.load.runningMembers() {
		if m := n.Membership().Raft.Map(); m != nil {
			v.seeMap(m)
		}
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	for key, sum := range sums {
		v.acknowledged[key] = max(v.acknowledged[key], sum)
	}
	v.checkStoredLocked(sums)
}

// checkStoredLocked checks that every in-sync replica stores at least the given counter values.
func (v *invariants) checkStoredLocked(sums map[string]int) {
	t := v.load.c.t
	if len(sums) == 0 || !v.world.hasPlainReads() || t.Failed() {
		return
	}

	v.forEachOpenStore(func(n *Node) {
		if err := checkStore(n, v.latest, sums); err != nil {
			t.Errorf("check of replicas: %s at %v: %v", n.Name(), v.timeline.now(), err)
		}
	})
}

// forEachOpenStore calls f for each running member, and keeps faults from closing its store meanwhile.
func (v *invariants) forEachOpenStore(f func(*Node)) {
	v.machines.mu.Lock()
	defer v.machines.mu.Unlock()
	for _, n := range v.load.runningMembers() {
		if n.Context().Err() == nil && !v.machines.down[n.Name()] {
			f(n)
		}
	}
}

func checkStore(n *Node, m *partition.Map, sums map[string]int) error {
	record := n.Membership().Record
	replicas, err := n.Store().Replicas(record.Generation)
	if err != nil {
		return err
	}

	for key, want := range sums {
		p := partition.Of([]byte(key), len(m.Rows))
		if !slices.Contains(m.Rows[p].InSync, record.Node) {
			continue
		}
		i := slices.IndexFunc(replicas, func(r storage.Replica) bool { return r.Partition == p })
		if i < 0 {
			return fmt.Errorf("it is in sync without a replica of partition %d", p)
		}

		stored, _, closer, err := n.Store().Get(replicas[i].Slot, []byte(key), 64)
		if err != nil {
			return err
		}
		got := sumOf(stored.Value)
		closer.Close()
		if got < want {
			return fmt.Errorf("it is in sync with %s = %d, but %d was acknowledged", key, got, want)
		}
	}
	return nil
}

// checkMinority checks that no node became the only in-sync replica by dropping healthy replicas. There is one
// exception: if the third replica is down and the remaining two cannot reach each other, either may drop the other. See
// failure_domains.go in package replica.
//
// A healthy primary also takes itself for isolated if its follower is down, or Raft has no quorum. It then steps down, and
// the follower may take over once the nodes return, provided that writes wait for a second replica.
func (v *invariants) checkMinority() error {
	for _, lone := range v.lone {
		recently := span{lone.at - bypassedWithin, lone.at}
		stopsLearner := func(i *incident) bool { return i.isOutage() && slices.ContainsFunc(lone.learners, i.hits) }
		isTie := len(lone.dropped) == 1 && len(v.timeline.during(recently, stopsLearner)) > 0

		out := v.timeline.nodesOut(recently)
		mayHaveSteppedDown := slices.Contains(out, lone.stays) || 2*len(out) >= lone.peers
		if isTie && mayHaveSteppedDown && lone.replacesPrimary && lone.awaitsSecond {
			continue
		}

		for _, name := range lone.dropped {
			explains := func(i *incident) bool {
				hitsDropped := i.isFault() && (i.hits(name) || len(i.nodes) == 0)
				return hitsDropped || (isTie && i.isolates && i.hits(lone.stays))
			}
			if len(v.timeline.during(recently, explains)) == 0 {
				return fmt.Errorf("%s went on alone at %v, and dropped %s, which had no fault", lone.stays, lone.at, name)
			}
		}
	}
	return nil
}

// prepareVoteCheck returns a check to run after the node crashes. If the node is the Raft leader, its vote for itself must be
// on disk, so that it cannot vote again in the same term.
func (m *machines) prepareVoteCheck(name string) (check func() error) {
	n := m.c.node(name)
	if n == nil || m.isReserved(name) || !m.c.isLeader(name) {
		return func() error { return nil }
	}
	term := n.Membership().Raft.Status().Term
	dir := datadir.RaftDir(n.DataDir(), n.Membership().Record.Generation)

	return func() error {
		if exists, _ := fsm.Exists(dir); !exists { // the node has just changed clusters
			return nil
		}
		store, err := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
		if err != nil {
			return err
		}
		defer store.Close()

		if voted, err := store.GetUint64([]byte("LastVoteTerm")); voted < term {
			return fmt.Errorf("%s led term %d, but its stored vote is of term %d (error: %v)", name, term, voted, err)
		}
		return nil
	}
}
