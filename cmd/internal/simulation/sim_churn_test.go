package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/lincheck"
)

// churn makes nodes join and leave, up to three at once. It is a careless operator: it leaves clients on nodes that have
// left, wipes nodes, and lists such departed nodes among the targets of a join.
type churn struct {
	c     *cluster
	w     *workload
	f     *faults
	names []string
	r     *rand.Rand // random source for the current round of joins and leaves

	mu                      sync.Mutex
	joins, leaves, kills    int
	rejoins, cutOff, copies int
	pauses, wipes           int
	rejected                []error
	consecutiveRejections   int
	own                     map[string]string  // keys and values written to standalone nodes before they joined
	expiring                []string           // keys written with joinerTTL before a join
	lost                    []partition.NodeID // the members that loseMember has killed for good
}

func newChurn(f *faults) *churn {
	return &churn{c: f.c, w: f.workload, f: f, names: f.world.names(), own: make(map[string]string)}
}

func (h *churn) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return fmt.Sprintf("%d joins, %d leaves, %d lost, %d restarted empty, %d of them cut off, %d wiped, %d copied, %d paused, %d refused",
		h.joins, h.leaves, h.kills, h.rejoins, h.cutOff, h.wipes, h.copies, h.pauses, len(h.rejected))
}

const (
	minMembers    = 3  // nodes that must remain in the cluster
	maxRejections = 20 // consecutive rejected joins and leaves before the test fails
	joinerTTL     = 24 * time.Hour
)

// run starts a round of joins and leaves at random intervals, for about the given duration.
func (h *churn) run(length time.Duration) {
	h.w.use(h.usable())
	if h.f.world.founders < minMembers {
		h.w.spawn(h.recordGrowth)
	}

	start := time.Now()
	turns := h.f.world.random("turns")
	nextPause := between(turns, 0, pauseLength/2)
	for time.Since(start) < length {
		time.Sleep(between(turns, time.Second, min(length/4, time.Minute)))
		h.r = fork(turns)
		h.f.bursts.launch(fork(turns))
		h.turn()

		// Pausing a member blocks joins and leaves, so do it only about once an hour, and only if enough time remains.
		elapsed := time.Since(start)
		if elapsed >= nextPause && elapsed+pauseLength <= length && h.pauseMember() {
			nextPause = elapsed + time.Hour
		}

		if h.consecutiveRejections > maxRejections {
			h.c.t.Fatalf("%d joins and leaves in a row refused, after %v; %v; %v", h.consecutiveRejections, elapsed, h, h.rejected[len(h.rejected)-1])
		}
	}
	note(h.c.t, "%v", h)
}

// recordGrowth records on the timeline how long the cluster is too small to survive the loss of a node.
func (h *churn) recordGrowth() {
	defer h.f.timeline.begin(incident{what: whatGrowing, effect: harmless})()
	hasGrown := func(n *Node) bool {
		m := n.Ring()
		return m != nil && m.Settled() && len(n.Membership().Raft.Status().Voters) >= minMembers
	}
	for h.w.sleep(workInterval) && !slices.ContainsFunc(h.w.runningMembers(), hasGrown) {
	}
}

// turn runs up to three concurrent joins and leaves. Sometimes it then kills an in-memory node, or wipes or clones a
// node with a disk.
func (h *churn) turn() {
	members := h.c.members(h.w.main)
	using := h.usable()
	staying := slices.DeleteFunc(slices.Clone(members), func(name string) bool {
		n := h.c.node(name)
		return n == nil || n.State().Get().Leave != nil // a kill has interrupted the last leave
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
		case len(staying) > minMembers && !(h.f.world.apps && name == "n1"): // some applications know no other address
			staying = slices.DeleteFunc(staying, func(other string) bool { return other == name })
			wg.Go(func() { h.record(n, h.leave(n)) })
		}
	}

	departed := slices.DeleteFunc(h.departed(), func(name string) bool { return slices.Contains(joining, name) })
	for _, name := range joining {
		using = append(using, name)
		n, targets, keys := h.c.node(name), slices.Concat(departed, shuffled(h.r, staying)), []string{h.w.key(h.r), h.w.key(h.r)}
		wg.Go(func() { h.record(n, h.join(n, targets, keys)) })
	}

	h.w.use(using)
	wg.Wait()
	h.w.use(h.usable())

	switch h.r.IntN(6) {
	case 0, 1:
		h.loseMember()
	case 2:
		h.copyMember()
	case 3:
		h.wipeMember()
	}
	h.w.use(h.usable())
}

// usable returns the members, and the departed nodes, which must reject their clients. It omits the nodes that may serve
// alone. Writes to those have an unknown outcome in the history, and hundreds of such writes overwhelm the linearizability
// checker.
func (h *churn) usable() []string {
	members := h.c.members(h.w.main)
	for _, name := range members {
		h.w.admitted.Store(name, true)
	}
	return append(members, h.departed()...)
}

// departed returns the running nodes that have left the cluster, except for those that serve alone.
func (h *churn) departed() []string {
	return slices.DeleteFunc(slices.Clone(h.names), func(name string) bool { return !h.w.isOutside(name) || !h.w.isBound(name) })
}

// record counts the result of n's join or leave. The result is ignored if n has stopped.
func (h *churn) record(n *Node, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-n.Done():
		return
	default:
	}
	h.consecutiveRejections++
	switch {
	case err == nil:
		h.consecutiveRejections = 0
	case errors.Is(err, admin.ErrConflict), errors.Is(err, partition.ErrUnavailable), errors.Is(err, partition.ErrUnknown):
		h.rejected = append(h.rejected, err)
	default:
		h.c.t.Errorf("%s: %v", n.Name(), err)
	}
}

// join makes n join through the first member that responds. First it writes two new keys to n, and modifies two
// workload registers on n, so that the join has data to merge. A departed node rejects those writes.
func (h *churn) join(n *Node, members, registers []string) error {
	defer h.f.timeline.begin(incident{what: "joins", nodes: []string{n.Name()}, effect: moves})()
	h.mu.Lock()
	own := fmt.Sprintf("own-%s-%d", n.Name(), h.joins)
	h.mu.Unlock()
	stored := execute(n, request{kind: put, key: own, value: contentOf(own)}).err == nil
	expiring := partition.Op{Kind: partition.OpPut, Key: []byte(own + "-expiring"), Value: []byte(contentOf(own)), TTL: joinerTTL}
	_, _, expiringErr := n.Table().Write(context.Background(), expiring)
	h.w.do(h.c.ctx, n, workClients, lincheck.Input{Kind: lincheck.Write, Key: registers[0], Value: own})
	h.w.do(h.c.ctx, n, workClients, lincheck.Input{Kind: lincheck.Remove, Key: registers[1]})
	_, err := h.c.tryJoinOf(n, members...)
	if err != nil && strings.Contains(err.Error(), "--lose-data") {
		if h.w.isBound(n.Name()) {
			return fmt.Errorf("it has written nothing since it left, but its join reports a conflict: %v", err)
		}
		ctx, cancel := timeout(joinTimeout)
		defer cancel()
		_, err = n.JoinLosingData(ctx, contactsOf(members))
	}
	if err != nil {
		return err
	}
	if id := n.Membership().Record.Cluster; id != h.w.main {
		return fmt.Errorf("its join through %v has ended in cluster %v, want %v", members, id, h.w.main)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.joins++
	if stored {
		h.own[own] = contentOf(own)
	}
	if expiringErr == nil {
		h.expiring = append(h.expiring, string(expiring.Key))
	}
	return nil
}

// check verifies that the keys written before each join are in the cluster, with their TTLs.
func (h *churn) check(members []string) {
	for key, value := range h.own {
		h.c.expect(key, value, members...)
	}

	for _, key := range h.expiring {
		resp, err := h.c.client(members[0]).Do("GET", "/db/"+key, nil)
		seconds, _ := strconv.Atoi(resp.Header.Get("DHT-TTL"))
		if ttl := time.Duration(seconds) * time.Second; ttl < joinerTTL/2 || ttl > joinerTTL {
			h.c.t.Errorf("check of joins: %s came with a TTL of %v, and has one of %v (error: %v)", key, joinerTTL, ttl, err)
		}
	}
}

func (h *churn) leave(n *Node) error {
	defer h.f.timeline.begin(incident{what: "leaves", nodes: []string{n.Name()}, effect: moves})()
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

// loseMember kills an in-memory member, which loses its data, and later joins a new node with the same name.
//
// Every second time, the node is only restarted and must rejoin by itself. In that case other faults stay suspended,
// because a node that no peer reaches may bootstrap its own cluster.
func (h *churn) loseMember() {
	over := sync.OnceFunc(h.f.pause())
	defer over() // resume the faults even if the test fails
	victim, others := h.awaitExpendable(func(name string) bool { return !slices.Contains(h.f.machines.names, name) })
	if victim == "" {
		return
	}

	defer h.f.timeline.outage("lost", victim)()
	if h.rejoins <= h.kills {
		h.restartEmpty(victim)
		return
	}
	h.lost = append(h.lost, h.c.node(victim).Membership().Record.Node)
	h.c.kill(victim)
	h.kills++
	over()
	time.Sleep(time.Duration(h.r.IntN(30)) * time.Second)
	n := h.c.open(victim)
	h.record(n, h.join(n, shuffled(h.r, others), []string{h.w.key(h.r), h.w.key(h.r)}))
}

// awaitExpendable waits for full replication, and returns a suitable member whose data the others also have, or "" if there
// is none. Faults must be suspended.
func (h *churn) awaitExpendable(isSuitable func(name string) bool) (victim string, others []string) {
	h.c.awaitDone(h.names) // a crash may have interrupted a join or leave
	members := h.c.members(h.w.main)
	candidates := shuffled(h.r, members)
	i := slices.IndexFunc(candidates, isSuitable)
	if i < 0 || len(members) <= minMembers || h.f.world.replicas == 1 {
		return "", nil
	}
	victim = candidates[i]
	h.c.awaitReady(h.c.node(victim))
	if len(h.c.node(victim).Ring().Peers) > len(members) {
		return "", nil // a lost node is not replaced yet
	}

	h.c.awaitOneMap(members)
	h.c.awaitVoters(members)
	return victim, slices.Delete(candidates, i, i+1)
}

// wipeMember empties a member's disk, and starts the node with --join while it reaches no peer.
func (h *churn) wipeMember() {
	defer h.f.pause()()
	victim, others := h.awaitExpendable(func(name string) bool { return slices.Contains(h.f.machines.names, name) })
	if victim == "" {
		return
	}

	m := h.f.machines
	m.reserve([]string{victim})
	defer m.release(victim)
	defer h.f.timeline.outage("wiped", victim)()
	h.wipes++
	m.crash([]string{victim}, m.hangUp)
	m.emptyDisk(victim)
	if err := h.w.openEmptyAndCutOff(victim, others, m.open); err != nil {
		h.c.t.Error(err)
	}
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

// copyMember starts a clone from a copy of a member's disk. Other faults are suspended meanwhile, because a clone may
// legitimately replace an unresponsive original.
func (h *churn) copyMember() {
	defer h.f.pause()()
	h.c.awaitDone(h.names)
	members := shuffled(h.r, h.c.members(h.w.main))
	i := slices.IndexFunc(members, func(name string) bool { return slices.Contains(h.f.machines.names, name) })
	if i < 0 || len(members) < minMembers {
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
	defer h.f.timeline.outage("copied", members[i])()
	if err := h.w.runCopy(h.f.machines, members[i]); err != nil {
		h.c.t.Fatal(err)
	}
}

// pauseMember pauses a member for pauseLength, and reports whether it did. Other faults are suspended until the
// member's partitions have failed over. Otherwise long polls could block for the whole pause, and exceed notifyTimeout.
func (h *churn) pauseMember() bool {
	over := sync.OnceFunc(h.f.pause())
	defer over()
	h.c.awaitDone(h.names)
	members := shuffled(h.r, h.c.members(h.w.main))
	if len(members) < minMembers {
		return false
	}
	victim, other := members[0], members[1]
	h.c.awaitReady(h.c.node(victim))
	if len(h.c.node(victim).Ring().Peers) > len(members) {
		return false // a lost node is not replaced yet
	}
	h.c.awaitOneMap(members)
	h.c.awaitVoters(members)
	h.f.machines.reserve([]string{victim}) // a restart would end the pause
	defer h.f.machines.release(victim)
	h.pauses++
	resumed := h.f.timeline.outage("paused", victim)
	h.c.pauseWithAddInBacklog(victim, other, fmt.Sprint("paused/", h.pauses), over, resumed)
	return true
}

// joinReplacements joins the replacements of lost nodes that the map still lists. Any other peer that is outside the cluster
// was added after its join had failed, and the cluster must remove it by itself.
func (h *churn) joinReplacements() {
	h.c.awaitDone(h.names)
	members := h.c.members(h.w.main)
	h.c.eventually(time.Minute, "there", func() error { return h.c.node(members[0]).Serving() })
	h.c.eventually(time.Minute, "led", func() error {
		if !slices.ContainsFunc(members, h.c.isLeader) {
			return errors.New("there is no leader")
		}
		return nil
	})
	time.Sleep(time.Second) // a new leader may still commit the entry of a join that has timed out
	h.c.eventually(2*time.Minute, "rid of failed joiners", func() error {
		for _, p := range h.c.node(members[0]).Ring().Peers {
			if h.w.isOutside(p.Name) && !slices.Contains(h.lost, p.ID) {
				return fmt.Errorf("the map still lists %+v", p)
			}
		}
		return nil
	})

	for _, p := range h.c.node(members[0]).Ring().Peers {
		if h.w.isOutside(p.Name) {
			h.c.join(p.Name, members...)
		}
	}
}
