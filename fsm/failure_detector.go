package fsm

import (
	"cmp"
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// maxPromotionLag is how many entries a non-voter may lag behind and still be promoted.
const maxPromotionLag = 16

// failureDetector is the leader's view of its peers' health. It passes each peer's Raft replies to a
// health.RaftFollower. The detector is recreated whenever this node becomes leader or resumes from a process pause,
// because missing replies before then do not show that a peer has failed.
type failureDetector struct {
	grace     time.Duration // startup time allowed to a peer that has not replied yet
	peers     map[partition.NodeID]watchedPeer
	lastReply func(partition.NodeID) (at time.Time, lastLog uint64)
	lastLog   func() uint64 // returns this node's last log index
}

// watchedPeer is the failure detector's state for one peer. It is reset in two cases:
//
//   - When a leaving peer is marked down or back (partition.Peer.MarkedDown), so that earlier replies do not undo the down
//     mark. Those replies can be very recent if the node has just restarted with an empty directory, and rejoined under
//     its old name.
//   - When the peer restarts. The peer can announce its restart before Raft reaches it again, and the downtime of its
//     previous incarnation would then get the new incarnation marked down.
type watchedPeer struct {
	*health.RaftFollower
	silent      bool
	incarnation partition.Incarnation // 0 until the peer is first checked
}

// newFailureDetector returns the detector for a leadership that starts now. previous is the last leader other than this
// node; 0 if there was none, in which case the whole cluster may be starting.
func (r *Raft) newFailureDetector(previous partition.NodeID, started, now time.Time) *failureDetector {
	d := &failureDetector{peers: make(map[partition.NodeID]watchedPeer), lastReply: r.lastReply, lastLog: r.raft.LastIndex}
	if silence := now.Sub(r.raft.LastContact()); previous == 0 {
		d.grace = health.StartGrace - now.Sub(started)
	} else if silence < health.DownTimeout {
		// The election happened because the previous leader stopped responding. Count that time towards marking it
		// down, because a failover may be waiting for the mark.
		d.peers[previous] = watchedPeer{RaftFollower: health.NewRaftFollower(min(silence, heartbeatTimeout), 0, now)}
	}
	return d
}

func (d *failureDetector) contact(p partition.Peer, now time.Time) health.Contact {
	w, ok := d.peers[p.ID]
	switch {
	case !ok || w.silent != p.MarkedDown:
		w.RaftFollower = health.NewRaftFollower(0, d.grace, now)
	case w.incarnation != 0 && w.incarnation != p.Incarnation:
		w.RaftFollower = health.NewRaftFollower(0, 0, now)
	}
	d.peers[p.ID] = watchedPeer{w.RaftFollower, p.MarkedDown, p.Incarnation}

	at, lastLog := d.lastReply(p.ID)
	return w.Observe(at, lastLog, d.lastLog(), now)
}

// live reports whether the peer has replied within health.DownTimeout, or has not been watched for that long yet.
func (d *failureDetector) live(p partition.Peer, now time.Time) bool {
	return d.contact(p, now).Silence < health.DownTimeout
}

// ready reports whether the peer may be promoted to voter: it has just replied, and its log is within maxPromotionLag
// entries of the leader's last index. The log must not be empty, because a joiner that has received no entry may still
// abandon the join and return to its old cluster.
func (d *failureDetector) ready(p partition.Peer, last uint64, now time.Time) bool {
	c := d.contact(p, now)
	_, lastLog := d.lastReply(p.ID)
	return c.IsBack() && lastLog > 0 && lastLog+maxPromotionLag >= last
}

// reportHealth proposes to mark one peer as down, back or replaced, and reports whether it has done so.
func (r *Raft) reportHealth(m *partition.Map, d *failureDetector) bool {
	now := time.Now()
	contacts := make([]health.Contact, len(m.Peers))
	var silent []partition.NodeID
	for i, p := range m.Peers {
		contacts[i] = d.contact(p, now)
		if p.ID == r.cfg.Self {
			contacts[i] = health.Contact{Heard: true} // an earlier leader may have marked this node down before stepping down
		}
		if contacts[i].SilentFor(health.UrgentDownTimeout) {
			silent = append(silent, p.ID)
		}
	}
	if !hasQuorumContact(m, r.servers(), contacts) {
		return false
	}

	for i, p := range m.Peers {
		c := diagnose(m, p, contacts[i], silent, r.cfg.ReplaceAfter)
		if c == nil {
			continue
		}

		ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
		err := r.Propose(ctx, c)
		cancel()
		var refusal Refusal
		if err == nil || !errors.As(err, &refusal) {
			return err == nil
		}
		r.log.Debug("a change of a peer's state was rejected", "peer", p.ID, "error", err)
	}
	return false
}

// hasQuorumContact reports whether a quorum has replied to the leader within its lease. If not, the leader itself was paused
// or cut off, and is about to step down. It must not propose that all other peers are down, because its successor would
// commit those proposals. contacts[i] belongs to m.Peers[i].
func hasQuorumContact(m *partition.Map, servers []server, contacts []health.Contact) bool {
	balance := 0
	for _, s := range servers {
		switch i, isPeer := peerIndex(m.Peers, s.id); {
		case !s.voter:
		case isPeer && contacts[i].HeardWithin(leaderLeaseTimeout):
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}

// diagnose returns the command that corrects the peer's state in the map, or nil if the state is correct. silent lists
// the unresponsive peers, for health.Contact.IsDown.
//
// replaceAfter is this node's configured delay before a down peer is replaced. The map's setting overrides it, except
// for a joiner that never came up. Such a joiner times out according to its own configuration, and has no replicas
// worth waiting for.
func diagnose(m *partition.Map, p partition.Peer, c health.Contact, silent []partition.NodeID, replaceAfter time.Duration) command {
	mark := func(change peerChange) command { return &peerState{p.ID, p.Incarnation, change} }
	switch p.State {
	case partition.Active:
		if c.IsDown(m, p.ID, silent) {
			return mark(peerDown)
		}
	case partition.Leaving:
		switch {
		case p.MarkedDown && c.IsBack():
			return mark(peerBack)
		case !p.MarkedDown && c.IsDown(m, p.ID, silent):
			return mark(peerDown)
		}
	case partition.Down, partition.Replaced:
		neverCameUp := !c.Heard && p.Incarnation == 1 && p.Importing && !holdsInSync(m, p.ID)
		switch {
		case c.IsBack():
			return mark(peerBack)
		case neverCameUp && c.Silence >= replaceAfter:
			return &RemovePeer{ID: p.ID}
		case p.State == partition.Down && c.Silence >= cmp.Or(m.Settings.ReplaceAfter, replaceAfter):
			return mark(peerReplaced)
		}
	}
	return nil
}
