package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

const (
	// dutyEvery is how often a leader checks its duties when no event wakes it.
	dutyEvery = 250 * time.Millisecond
	// settlePause is how long it waits until a step of its own shows an effect.
	settlePause = 10 * time.Millisecond
	// stoppedAfter is the pause between two looks from which on this process must have been stopped.
	stoppedAfter = dutyEvery + time.Second
	// stepTimeout bounds a proposal, or a step that waits for an earlier one.
	stepTimeout = 2 * time.Second
	// handOverTimeout is how long a candidate has to take the leadership, and how long one is looked for.
	handOverTimeout = 2 * electionTimeout
	// lookEvery is how often a node that steps aside checks whether it may.
	lookEvery = 50 * time.Millisecond
)

// ErrNoSuccessor means that no other live voter could lead.
var ErrNoSuccessor = errors.New("no other voter to hand the leadership to")

// lead does a leader's duties while this node leads. It makes Raft's configuration follow the map, and the
// map follow the health of the peers. On any other node it waits. It runs until Close.
func (r *Raft) lead() {
	started := time.Now()
	slept := started          // since when the loop pauses
	var last partition.NodeID // the last leader other than this node; 0: none, the cluster may be starting
	var h *health             // nil while this node does not lead
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed, leaders := r.machine.mapChanged.next(), r.leaders.next()
		var due <-chan time.Time // a nil channel never fires
		if now := time.Now(); !r.isLeader() {
			h = nil
			if leader, ok := r.Leader(); ok && leader != r.cfg.Self {
				last = leader
			}
		} else {
			if h == nil || now.Sub(slept) > stoppedAfter {
				h = &health{first: make(map[partition.NodeID]look), lastReply: r.lastReply, lastLog: r.raft.LastIndex}
				if silent := now.Sub(r.raft.LastContact()); last == 0 {
					h.starting = startGrace - now.Sub(started)
				} else if silent < downAfter {
					// Its silence has caused the election, and a failover may wait for the word on it.
					h.first[last] = look{at: now.Add(-min(silent, heartbeatTimeout)), moved: now}
				}
			}
			pause := dutyEvery
			if m := r.Map(); m != nil && (r.followMap(m, h) || r.reportHealth(m, h)) {
				pause = settlePause
			}
			timer.Reset(pause)
			due = timer.C
		}
		slept = time.Now()
		select {
		case <-due:
		case <-changed:
		case <-leaders:
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *Raft) lastReply(id partition.NodeID) (at time.Time, lastLog uint64) {
	return r.raft.LastReply(serverID(id))
}

// followMap takes one step towards the Raft configuration that the map asks for, and reports whether a step
// was needed. The next call sees in the configuration whether it succeeded. followMap does not wait for
// Raft's futures, because Raft leaves some unanswered when it stops.
func (r *Raft) followMap(m *partition.Map, h *health) bool {
	now := time.Now()
	peer := func(id partition.NodeID) partition.Peer {
		p, _ := m.Peer(id)
		p.ID = id // a server that is not a peer any more is watched, too
		return p
	}
	g := group{
		self:    r.cfg.Self,
		servers: r.servers(),
		peers:   m.Peers,
		live:    func(id partition.NodeID) bool { return h.live(peer(id), now) },
		// This limit is shorter than downAfter. If voters that have just died counted, a live one could be
		// demoted, and the majority would be lost for good.
		heard:    func(id partition.NodeID) bool { s := h.see(peer(id), now); return s.heard && s.quiet < leaderLease },
		ready:    func(id partition.NodeID) bool { return h.ready(peer(id), r.raft.LastIndex(), now) },
		stopping: func(id partition.NodeID) bool { return r.stopping.has(peer(id)) },
	}
	s := g.next()
	id := serverID(s.id)
	switch s.kind {
	case stepNone:
		return false
	case stepAdd:
		r.raft.AddNonvoter(id, raft.ServerAddress(id), 0, stepTimeout)
	case stepPromote:
		r.raft.AddVoter(id, raft.ServerAddress(id), 0, stepTimeout)
	case stepDemote:
		r.raft.DemoteVoter(id, 0, stepTimeout)
	case stepRemove:
		r.raft.RemoveServer(id, 0, stepTimeout)
	case stepHandOver:
		ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
		defer cancel()
		if err := r.handOver(ctx); err != nil {
			r.log.Warn("leadership not handed over", "error", err)
		}
	}
	return true
}

// reportHealth proposes what the map should say about one peer, and reports whether there was anything.
func (r *Raft) reportHealth(m *partition.Map, h *health) bool {
	now := time.Now()
	seen := make([]sighting, len(m.Peers))
	var quiet []partition.NodeID
	for i, p := range m.Peers {
		if seen[i] = h.see(p, now); p.ID == r.cfg.Self {
			seen[i] = sighting{heard: true} // an earlier leader may have said otherwise, just before it stepped down
		}
		if seen[i].silentFor(missedAfter) {
			quiet = append(quiet, p.ID)
		}
	}
	if !hearsQuorum(m, r.servers(), seen) {
		return false
	}
	for i, p := range m.Peers {
		c := diagnose(m, p, seen[i], quiet, r.cfg.ReplaceAfter)
		if c == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
		err := r.Propose(ctx, c)
		cancel()
		var refused Refusal
		if err == nil || !errors.As(err, &refused) {
			return err == nil
		}
		r.log.Debug("word on a peer refused", "peer", p.ID, "error", err)
	}
	return false
}

// hearsQuorum reports whether the leader has just heard most voters. If not, it was paused or cut off itself, and
// has yet to step down. Its successor would commit its word that all others are down. seen is by peer.
func hearsQuorum(m *partition.Map, servers []server, seen []sighting) bool {
	balance := 0
	for _, s := range servers {
		switch i, isPeer := peerIndex(m.Peers, s.id); {
		case !s.voter:
		case isPeer && seen[i].heard && seen[i].quiet < leaderLease:
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}

// announce tells the followers at once what is committed, until Close. Raft itself tells them with its next
// entry or, after commitTimeout, without one. So if none follows, the leader appends an empty one.
func (r *Raft) announce() {
	var told uint64 // index that was committed when an entry was appended behind it
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		applied := r.machine.applied.next()
		var due <-chan time.Time // a nil channel never fires
		if r.machine.index.Load() > told && r.isLeader() && len(r.servers()) > 1 {
			if committed := r.raft.CommitIndex(); committed == r.raft.LastIndex() {
				told = committed
				r.raft.Barrier(enqueueTimeout)
			} else { // the next entry may have been sent before
				timer.Reset(settlePause)
				due = timer.C
			}
		}
		select {
		case <-applied:
		case <-due:
		case <-r.ctx.Done():
			return
		}
	}
}

// handOver returns nil once this node does not lead. It tries one voter after the other, until ctx ends.
func (r *Raft) handOver(ctx context.Context) error {
	for last := time.Now(); ; {
		for _, id := range r.successors() {
			leaders := r.leaders.next()
			if !r.isLeader() {
				return nil
			}
			if !r.raft.HandOver(serverID(id)) {
				continue // it is silent, or another node hands over to it
			}
			if err := r.wait(ctx, leaders, handOverTimeout); err != nil {
				return err
			}
			last = time.Now()
		}
		leaders := r.leaders.next()
		switch {
		case !r.isLeader():
			return nil
		case time.Since(last) > handOverTimeout:
			return ErrNoSuccessor
		}
		if err := r.wait(ctx, leaders, lookEvery); err != nil {
			return err
		}
	}
}

// successors returns the voters that were heard lately, and neither leave nor stop, the longest log first.
func (r *Raft) successors() []partition.NodeID {
	m := r.Map()
	if m == nil {
		return nil
	}
	var ids []partition.NodeID
	reach := make(map[partition.NodeID]uint64)
	for _, s := range r.servers() {
		at, lastLog := r.lastReply(s.id)
		p, ok := m.Peer(s.id)
		if ok && s.voter && s.id != r.cfg.Self && time.Since(at) <= downAfter &&
			p.State != partition.Leaving && !r.stopping.has(p) {
			ids, reach[s.id] = append(ids, s.id), lastLog
		}
	}
	slices.SortStableFunc(ids, func(a, b partition.NodeID) int { return cmp.Compare(reach[b], reach[a]) })
	return ids
}

// stopping holds the nodes that said they are about to stop, and their incarnations. Only the leader that was
// told knows them. If it loses the leadership, the worst effect is that a stopping node keeps its vote.
type stopping struct {
	mu    sync.Mutex // guards nodes
	nodes map[partition.NodeID]partition.Incarnation
}

func (s *stopping) add(id partition.NodeID, inc partition.Incarnation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[id] = max(s.nodes[id], inc)
}

func (s *stopping) has(p partition.Peer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	inc, ok := s.nodes[p.ID]
	return ok && inc >= p.Incarnation
}

// Withdraw makes this node's coming stop harmless to Raft. The node hands over the leadership. If there are
// two voters, it also gives up its vote, so that the other can go on alone. It is not promoted again. It
// stays a peer. In a cluster of its own it does nothing. ErrNoSuccessor means that no other voter is alive.
func (r *Raft) Withdraw(ctx context.Context) error {
	r.stopping.add(r.cfg.Self, r.cfg.Incarnation)
	told := false // the leader knows, and for so long that an earlier promotion would show
	for {
		voters, mine, others := r.votes()
		if !others || !mine && told {
			return nil
		}
		leaders, pause := r.leaders.next(), lookEvery
		if r.isLeader() {
			if err := r.handOver(ctx); err != nil {
				return err
			}
		} else if leader, ok := r.Leader(); ok {
			p, err := r.call(ctx, leader, request{Stop: r.cfg.Incarnation})
			told = err == nil && p.Taken
			switch {
			case told && mine && voters != 2:
				return nil
			case told && !mine:
				pause = dutyEvery
			}
		} else if !mine || voters != 2 {
			return nil
		}
		if err := r.wait(ctx, leaders, pause); err != nil {
			return err
		}
	}
}

func (r *Raft) votes() (voters int, mine, others bool) {
	for _, s := range r.servers() {
		if s.voter {
			voters++
		}
		if s.id == r.cfg.Self {
			mine = s.voter
		} else {
			others = true
		}
	}
	return voters, mine, others
}

// wait waits for a change of leader or for d to pass. It returns an error if ctx ends or this Raft is closed.
func (r *Raft) wait(ctx context.Context, leaders <-chan struct{}, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-leaders:
	case <-timer.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.ctx.Done():
		return ErrClosed
	}
	return nil
}

const (
	// downAfter is the silence after which a peer that was heard is down.
	downAfter = 3 * time.Second
	// missedAfter is the same for a peer that holds a partition up until the map says that it is down: see
	// isMissed and isAwaited.
	missedAfter = time.Second
	// backWithin is how fresh a sign of life must be for a peer to be back.
	backWithin = time.Second
	// stuckAfter is how long a peer's log may lack entries and get none. Then the peer counts as silent,
	// although it answers. Heartbeats pass a path with a wrong MTU, and entries do not. A node behind such a
	// path does not see the map change, so it cannot even give its partitions away. The others take them when
	// the map says "down".
	stuckAfter = 8 * time.Second
	// startGrace is how long after its own start a leader does not call a peer down that it has never heard.
	// Such a peer may be starting at the same time.
	startGrace = 10 * time.Second
	// readySlack is how many entries a server may be behind and still be promoted.
	readySlack = 16
)

// health is what this node has seen of the peers since it leads. It ignores what it heard before, because it
// may have been stopped or cut off in between.
type health struct {
	starting  time.Duration // how long a peer that was not heard yet may be starting
	first     map[partition.NodeID]look
	lastReply func(partition.NodeID) (at time.Time, lastLog uint64)
	lastLog   func() uint64 // of this node
}

// look is the first look at a peer, and what its log has done since. Only replies after the first look count.
//
// The look is repeated when the map begins to say that a leaving peer is silent. The leader may have heard
// that peer a moment before, if that node starts again with an empty directory, under the same name.
type look struct {
	at     time.Time
	silent bool

	lastLog uint64    // the last entry of its log
	moved   time.Time // when the log last got an entry, or lacked none
}

// sighting is what a leader knows of one peer.
type sighting struct {
	heard    bool
	quiet    time.Duration // since it was heard, or since the first look
	starting time.Duration // how long it may be starting, if it was not heard
}

// silentFor reports whether a peer has been silent for d, and not because it is starting.
func (s sighting) silentFor(d time.Duration) bool { return s.quiet >= max(d, s.starting) }

func (h *health) see(p partition.Peer, now time.Time) sighting {
	first, ok := h.first[p.ID]
	if !ok || first.silent != p.Silent {
		first = look{at: now, silent: p.Silent, moved: now}
	}
	at, lastLog := h.lastReply(p.ID)
	if lastLog != first.lastLog || lastLog >= h.lastLog() {
		first.lastLog, first.moved = lastLog, now
	}
	h.first[p.ID] = first
	if !at.After(first.at) {
		return sighting{quiet: now.Sub(first.at), starting: h.starting}
	}
	if now.Sub(first.moved) > stuckAfter && first.moved.Before(at) {
		at = first.moved
	}
	return sighting{heard: true, quiet: now.Sub(at)}
}

// live treats a peer that was not heard yet as alive.
func (h *health) live(p partition.Peer, now time.Time) bool { return h.see(p, now).quiet < downAfter }

// ready reports whether the peer was heard just now and its log reaches to within readySlack entries of last.
// The log must have at least one entry, because a joiner without any may go back to its old cluster for ever.
func (h *health) ready(p partition.Peer, last uint64, now time.Time) bool {
	s := h.see(p, now)
	_, lastLog := h.lastReply(p.ID)
	return s.heard && s.quiet < backWithin && lastLog > 0 && lastLog+readySlack >= last
}

// diagnose returns the command that corrects what the map says of a peer, or nil if that is right. quiet
// are all peers that have been silent for missedAfter.
func diagnose(m *partition.Map, p partition.Peer, s sighting, quiet []partition.NodeID, replaceAfter time.Duration) command {
	isDown := func() bool {
		return s.silentFor(downAfter) || s.silentFor(missedAfter) && (isMissed(m, p.ID) || isAwaited(m, p.ID, quiet))
	}
	say := func(c peerChange) command { return &peerState{p.ID, p.Incarnation, c} }
	back := s.heard && s.quiet < backWithin
	switch p.State {
	case partition.Active:
		if isDown() {
			return say(peerDown)
		}
	case partition.Leaving:
		switch {
		case p.Silent && back:
			return say(peerBack)
		case !p.Silent && isDown():
			return say(peerDown)
		}
	case partition.Down, partition.Replaced:
		switch {
		case back:
			return say(peerBack)
		case s.quiet < replaceAfter:
			return nil
		case !s.heard && p.Incarnation == 1 && p.Importing && !holdsInSync(m, p.ID):
			return &RemovePeer{p.ID} // it was added and never came up
		case p.State == partition.Down:
			return say(peerReplaced)
		}
	}
	return nil
}

// isMissed reports whether a partition is below its minimum in-sync and the peer should have a copy that
// would count. That means that the primaries have found it silent, too. Writes then wait for a copy on another
// node, which is only begun once the peer is down.
func isMissed(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool {
		return r.IsShort() && slices.Contains(r.Target, id) && !slices.Contains(r.InSync, id)
	})
}

// isAwaited reports whether the peer is in an in-sync set that would shrink to one failure domain without the
// quiet peers. The other replicas may not decide that alone, so they wait.
func isAwaited(m *partition.Map, id partition.NodeID, quiet []partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool {
		if !slices.Contains(r.InSync, id) {
			return false
		}
		rest := slices.DeleteFunc(spread.Up(m, r.InSync, 0), func(id partition.NodeID) bool { return slices.Contains(quiet, id) })
		return spread.Of(m, rest) < spread.Required(m, &r, 0)
	})
}
