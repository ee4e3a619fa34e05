package fsm

import (
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// maxPromotionLag is how many entries a server may be behind and still be promoted.
const maxPromotionLag = 16

// failureDetector feeds a health.RaftFollower for each peer with what Raft has heard. Each leadership begins a new
// one, and so does a pause of this process, because the node may have been stopped or cut off in between.
type failureDetector struct {
	grace     time.Duration // how long a peer that was not heard yet may be starting
	peers     map[partition.NodeID]watchedPeer
	lastReply func(partition.NodeID) (at time.Time, lastLog uint64)
	lastLog   func() uint64 // of this node
}

// watchedPeer begins anew when partition.Peer.Silent changes. The leader may have heard a leaving peer a moment
// before it became silent, if that node starts again with an empty directory, under the same name.
type watchedPeer struct {
	*health.RaftFollower
	silent bool
}

// newFailureDetector returns the detector of a node that leads from now on. previous is the last leader other than
// this node; 0 if there was none, so the cluster may be starting.
func (r *Raft) newFailureDetector(previous partition.NodeID, started, now time.Time) *failureDetector {
	d := &failureDetector{peers: make(map[partition.NodeID]watchedPeer), lastReply: r.lastReply, lastLog: r.raft.LastIndex}
	if silence := now.Sub(r.raft.LastContact()); previous == 0 {
		d.grace = health.StartGrace - now.Sub(started)
	} else if silence < health.DownTimeout {
		// Its silence has caused the election, and a failover may wait until it is marked down.
		d.peers[previous] = watchedPeer{RaftFollower: health.NewRaftFollower(min(silence, heartbeatTimeout), 0, now)}
	}
	return d
}

func (d *failureDetector) contact(p partition.Peer, now time.Time) health.Contact {
	w, ok := d.peers[p.ID]
	if !ok || w.silent != p.Silent {
		w = watchedPeer{health.NewRaftFollower(0, d.grace, now), p.Silent}
		d.peers[p.ID] = w
	}
	at, lastLog := d.lastReply(p.ID)
	return w.Observe(at, lastLog, d.lastLog(), now)
}

// live treats a peer that was not heard yet as alive.
func (d *failureDetector) live(p partition.Peer, now time.Time) bool {
	return d.contact(p, now).Silence < health.DownTimeout
}

// ready reports whether the peer was heard just now and its log reaches to within maxPromotionLag entries of last.
// The log must have at least one entry, because a joiner without any may go back to its old cluster for ever.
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
		if contacts[i] = d.contact(p, now); p.ID == r.cfg.Self {
			contacts[i] = health.Contact{Heard: true} // an earlier leader may have said otherwise, just before it stepped down
		}
		if contacts[i].SilentFor(health.UrgentDownTimeout) {
			silent = append(silent, p.ID)
		}
	}
	if !hearsQuorum(m, r.servers(), contacts) {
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
		r.log.Debug("word on a peer refused", "peer", p.ID, "error", err)
	}
	return false
}

// hearsQuorum reports whether the leader has just heard a quorum. If not, it was paused or cut off itself, and has
// yet to step down. Its successor would commit its verdict that all others are down. contacts is by peer.
func hearsQuorum(m *partition.Map, servers []server, contacts []health.Contact) bool {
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

// diagnose returns the command that corrects what the map says of a peer, or nil if that is right. silent is as in
// health.Contact.IsDown.
func diagnose(m *partition.Map, p partition.Peer, c health.Contact, silent []partition.NodeID, replaceAfter time.Duration) command {
	mark := func(change peerChange) command { return &peerState{p.ID, p.Incarnation, change} }
	switch p.State {
	case partition.Active:
		if c.IsDown(m, p.ID, silent) {
			return mark(peerDown)
		}
	case partition.Leaving:
		switch {
		case p.Silent && c.IsBack():
			return mark(peerBack)
		case !p.Silent && c.IsDown(m, p.ID, silent):
			return mark(peerDown)
		}
	case partition.Down, partition.Replaced:
		switch {
		case c.IsBack():
			return mark(peerBack)
		case c.Silence < replaceAfter:
			return nil
		case !c.Heard && p.Incarnation == 1 && p.Importing && !holdsInSync(m, p.ID):
			return &RemovePeer{p.ID} // it was added and never came up
		case p.State == partition.Down:
			return mark(peerReplaced)
		}
	}
	return nil
}
