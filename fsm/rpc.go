package fsm

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/partition"
)

const callTimeout = time.Second

// Caller sends body to another node of the cluster, which passes it to HandleCall, and returns the reply.
// After an error it is not known whether the body arrived.
type Caller interface {
	Call(ctx context.Context, to partition.NodeID, lane partition.Lane, body ...[]byte) ([]byte, error)
}

// request is what one node asks another one. Only the first field that is set counts.
type request struct {
	Propose []byte                `json:"Propose"` // put this entry into the log
	Stop    partition.Incarnation `json:"Stop"`    // the asking node, in this incarnation, is about to stop
	About   partition.NodeID      `json:"About"`   // is that node a member?
}

type response struct {
	Accepted   bool             `json:"Taken"`  // the leader has taken the entry, or the message about the stop
	Leader     partition.NodeID `json:"Leader"` // another one, if it is known
	Membership Membership       `json:"Membership"`
}

// Membership is what one node knows about another.
type Membership struct {
	Peer   bool `json:"Peer"`   // the other is in its map
	Gone   bool `json:"Gone"`   // the other was a peer and has been dropped, for good
	Server bool `json:"Server"` // the other is in Raft's configuration
}

func (r *Raft) call(ctx context.Context, to partition.NodeID, req request) (resp response, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	b, err := r.cfg.Caller.Call(ctx, to, partition.Control, seal(req))
	if err == nil {
		err = unseal(b, &resp)
	}
	if err != nil {
		return response{}, fmt.Errorf("ask %v: %w", to, err)
	}
	return resp, nil
}

// HandleCall answers another node's Caller.Call. The answer is nil if the call made no sense. It may block
// for up to a second, while this node's Raft is busy.
func (r *Raft) HandleCall(_ context.Context, from partition.NodeID, body []byte) []byte {
	var req request
	if err := unseal(body, &req); err != nil {
		r.log.Warn("raft request refused", "from", from, "error", err)
		return nil
	}
	var resp response
	switch m := r.Map(); {
	case (len(req.Propose) > 0 || req.Stop != 0) && r.isLeader() && m != nil && !m.HasPeer(from):
		// A leader is the first to know who is in the map. Only peers may fill its log.
		r.log.Warn("request refused: not from a peer", "from", from)
		return nil
	case len(req.Propose) > 0:
		// All nodes must be able to read the log, so entries are checked here.
		h, c, err := decodeCommand(req.Propose)
		if err == nil {
			err = checkOverflow(h, c)
		}
		if err != nil || h.Proposer != from {
			r.log.Warn("proposal refused", "from", from, "proposer", h.Proposer, "error", err)
			return nil
		}
		resp.Accepted = r.enqueue(req.Propose)
	case req.Stop != 0:
		if resp.Accepted = r.isLeader(); resp.Accepted {
			r.stopping.add(from, req.Stop)
		}
	default:
		resp.Membership = r.membership(req.About)
	}
	if leader, ok := r.Leader(); ok && !resp.Accepted && leader != r.cfg.Self {
		resp.Leader = leader
	}
	return seal(resp)
}

// checkOverflow refuses a command that uses the highest possible number. After it, its proposer could send no
// other command, or no write could be later.
func checkOverflow(h header, c command) error {
	highest := max(uint64(h.Incarnation), h.Number)
	switch c := c.(type) {
	case *AddPeer:
		highest = max(highest, uint64(c.Stamp))
	case *closeTimestamp:
		highest = max(highest, uint64(c.Stamp))
	}
	if highest > partition.MaxCount {
		return fmt.Errorf("%w: nothing has come to %d", ErrInvalid, highest)
	}
	return nil
}

func (r *Raft) membership(about partition.NodeID) Membership {
	m := Membership{Gone: r.machine.isGone(about)}
	if current := r.Map(); current != nil {
		_, m.Peer = current.Peer(about)
	}
	for _, s := range r.servers() {
		m.Server = m.Server || s.id == about
	}
	return m
}

// Ask asks another node whether about is a member, as far as it knows.
func (r *Raft) Ask(ctx context.Context, node, about partition.NodeID) (Membership, error) {
	if node == r.cfg.Self {
		return r.membership(about), nil
	}
	resp, err := r.call(ctx, node, request{About: about})
	return resp.Membership, err
}

// Dropped reports whether this node was a peer and is not any more. It knows that from its own state, or asks
// the given nodes, because Raft no longer talks to a node that was dropped. It asks one after the other, each
// for up to a second.
func (r *Raft) Dropped(ctx context.Context, peers []partition.Peer) bool {
	if r.machine.isGone(r.cfg.Self) {
		return true
	}
	for _, p := range peers {
		if s, err := r.Ask(ctx, p.ID, r.cfg.Self); err == nil && s.Gone {
			return true
		}
	}
	return false
}
