package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// search is how a node finds its cluster. Until it is in one, it serves no clients. Otherwise its own empty
// table would tell them that their keys do not exist. A node with --join asks its contacts. Any other node
// only listens for a cluster that counts on it: see rejoin.go.
//
//	state      clients   what the node does                                            ends when
//	waiting    refused   joins the first cluster that it hears of, and never gives up  it is in, or begins a cluster
//	founder    served    looks for an older cluster, in which it should be instead     it has joined that one
//	over       served    nothing                                                       the founder sends it elsewhere
//	follower   served    joins the cluster to which it was sent                        it is in
//
// # Who begins
//
// All nodes may start at once, so one of them has to begin the cluster. Each node asks the first contact of
// its --join first. If that is a name with several addresses, the node asks the lowest one that answers. A
// node that is its own first contact begins. Where nodes ask each other in a ring, the one whose cluster has
// the lowest id begins:
//
//	n1 --join n1,n2,n3    n2 --join n1,n2,n3    n3 --join n1,n2,n3      n1 begins
//	n1 --join n2,n3       n2 --join n1,n3       n3 --join n1,n2         n1 or n2 begins
//	n1 --join n1,n2,n3    n2 --join n2,n1,n3    n3 --join n3,n1,n2      any of them begins, but only one
//
// # Who must not begin again
//
// A node in memory starts without knowing its former cluster. If that cluster still lives, the node must join
// it and not begin another one, even if its only contact is itself. It hears of its cluster in two ways:
//
//   - Its former peers have it in their map, and connect to it several times a second.
//   - If it was taken out of the map, by a leave or a forget, the others still have it in their --join. Each
//     node goes on to call its contacts that are not in its cluster. Such a call is an invitation. It says
//     that both nodes belong to one cluster, the older one.
//
// So a node begins only when it has heard of no cluster for quietTime.
//
// # Two clusters
//
// A node that was cut off for longer than quietTime may begin a second cluster. When it hears of the first
// one, it stops being ready. It sends the nodes there that have joined it meanwhile, and follows with its
// data.
//
// A join or leave that an operator asks for counts more than --join, and ends the search. The node then
// invites no others any more. Otherwise it would fetch the cluster from which it was taken.
type search struct {
	node *Node

	// met are the contacts that a founder has seen in its cluster, by address. If an operator takes one of
	// them to another cluster later, the founder does not go there.
	met map[string]bool

	mu sync.Mutex // guards standing and callers
	standing
	callers map[string]caller // by address

	// members are the contacts that were in this node's cluster, by address, and at which version of its map.
	// Only run uses it.
	members map[string]partition.Version

	orders chan joinOrder // from the founder of this node's cluster
	called chan struct{}  // wakes a founder when there is a new caller

	// Clients wait until hold ends. It has ended from the start unless expectClaims says otherwise.
	hold    context.Context
	release context.CancelFunc

	target atomic.Pointer[joinTarget] // nil if the node is not about to join others
}

// standing is how far the search is.
type standing struct {
	state    searchState
	why      string          // why the node is not ready, as it is not in its cluster yet; "" if it is
	contacts []admin.Contact // of --join; none if an operator has said otherwise
	latest   []admin.Contact // of --join, or of the last request to join; peers may be there now
	first    string          // address of the node that this one asks first; "": not known yet
	begins   bool            // this node begins a cluster if there is none
}

type searchState uint8

const (
	searchWaiting searchState = iota
	searchFounder
	searchOver
	searchFollower
)

const (
	// quietTime is how long a node must hear of no cluster before it begins one. Former peers connect several
	// times a second.
	quietTime = 5 * time.Second
	// searchInterval is about how long a node waits before it asks its contacts again.
	searchInterval = time.Second
	// searchJoinTime is how long one try to join may wait for the other cluster.
	searchJoinTime = 10 * time.Second
)

func newSearch(n *Node) *search {
	s := &search{
		node:     n,
		standing: standing{contacts: n.cfg.Join, latest: n.cfg.Join},
		met:      make(map[string]bool),
		callers:  make(map[string]caller),
		members:  make(map[string]partition.Version),
		orders:   make(chan joinOrder, 1),
		called:   make(chan struct{}, 1),
	}
	s.hold, s.release = context.WithCancel(context.Background())
	s.release()
	if len(n.cfg.Join) == 0 {
		s.state = searchOver
	} else {
		s.why = "discovery: this node is looking for the cluster of its --join"
	}
	return s
}

func (s *search) change(f func(*standing)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.standing)
	if s.why == "" {
		s.release()
	}
}

func (s *search) addresses(ctx context.Context) (all []string) {
	for _, c := range s.now().latest {
		all = append(all, s.node.cfg.addressesOf(ctx, c)...)
	}
	return all
}

// headsFor returns the address of the node that this one is about to join, or asks first while it waits, and
// whether it would begin a cluster itself.
func (s *search) headsFor() (address string, begins bool) {
	if now := s.now(); now.state == searchWaiting {
		address, begins = now.first, now.begins
	}
	if t := s.target.Load(); t != nil {
		address = t.address
	}
	return address, begins
}

// setReason sets why the node is not ready. It logs only changes: as a warning if somebody must do something,
// such as give the node the secret of its cluster. Then clients are not held any longer either.
func (s *search) setReason(why string, isFault bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != searchOver && s.why != why {
		s.why = why
		level := slog.LevelInfo
		if isFault {
			level = slog.LevelWarn
			s.release()
		}
		s.node.log.Log(s.node.ctx, level, "not ready yet", "reason", why)
	}
}

// enterState enters a state in which the node may be ready. The caller holds the token of Node.changes.
func (s *search) enterState(state searchState) {
	s.change(func(now *standing) { now.state, now.why = state, "" })
}

// end ends the search, because an operator has decided where the node belongs.
func (s *search) end() {
	s.change(func(now *standing) { now.state, now.why, now.contacts = searchOver, "", nil })
}

// enterCluster ends the search of a node that is in a cluster with others. The node stays there, whatever
// --join says. But if it has begun that cluster, before its last start, it goes on to listen for an older one
// that knows it.
func (s *search) enterCluster(r member.Record) {
	s.change(func(now *standing) {
		if r.Ordered {
			now.contacts = nil
		}
		switch {
		case now.state == searchOver:
		case r.Bootstrap == nil:
			now.state, now.why = searchOver, ""
		default:
			now.state, now.why, now.contacts = searchFounder, "", nil
		}
	})
}

// run searches until the node is in its cluster. Then it goes where that cluster's founder sends it.
func (s *search) run(ctx context.Context) {
	select {
	case <-time.After(holdTime):
	case <-s.hold.Done():
	}
	heard := time.Now() // of a cluster, or of another reason not to begin one
	for s.now().state != searchOver {
		ms := s.node.membership()
		v := s.askAround(ctx, ms)
		switch {
		case ctx.Err() != nil:
			return
		case ms != s.node.membership(): // an operator has moved the node meanwhile
		case v.claimed && !s.hasJoinFlag() && hasOrderedPeer(ctx, ms):
			s.node.log.Warn("another cluster counts on this node, but an operator has joined nodes to this one: " +
				"run dht forget for this node there, or dht join for each node here")
			s.end()
		case v.cluster != nil:
			heard = time.Now()
			s.follow(ctx, ms, v)
		case v.claimed && ms.IsStandalone():
			heard = time.Now()
			s.setReason(v.obstacle, v.refused)
		case s.now().state == searchFounder, !ms.IsStandalone():
			s.serveOwnCluster(ctx)
		case v.obstacle != "":
			heard = time.Now()
			s.setReason(v.obstacle, v.refused)
		case !s.hasJoinFlag():
			s.serveOwnCluster(ctx)
		case time.Since(heard) > quietTime:
			s.node.log.Info("discovery found no cluster: this node bootstraps one")
			s.serveOwnCluster(ctx)
		default:
			s.setReason(fmt.Sprintf("this node bootstraps a cluster if it discovers none within %v", quietTime), false)
		}
		if s.pause(ctx) != nil {
			return
		}
	}
	for {
		s.inviteContacts(ctx)
		select {
		case order := <-s.orders:
			s.followFounder(ctx, order)
		case <-time.After(searchInterval):
		case <-ctx.Done():
			return
		}
	}
}

// pause waits before the next round of the search: less while clients are held, and not at all for a new caller.
func (s *search) pause(ctx context.Context) error {
	interval := searchInterval
	if s.isHolding() {
		interval = retryPause
	}
	select {
	case <-time.After(clock.JitteredBackoff(interval)):
	case <-s.called:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// follow joins a cluster. Nodes that have joined this one go first, so that none is left behind.
func (s *search) follow(ctx context.Context, ms *member.Member, v view) {
	if s.now().state == searchFounder && s.reason() == "" {
		s.setReason(fmt.Sprintf("this node had bootstrapped a second cluster: it stops serving, and brings its data to the first one, of %s at %s",
			v.cluster.Name, v.address), true)
	} else if s.isHolding() {
		s.setReason("this node has restarted empty, and rejoins its cluster at "+v.address, false)
	}
	if !sendOthers(ctx, ms, v.address) {
		s.join(ctx, v.address)
	}
}

// join tries once to join the cluster of the node at an address.
func (s *search) join(ctx context.Context, address string) {
	n := s.node
	j := newJoining(n, []admin.Contact{{Address: address}}, false)
	err := n.change(ctx, func(ctx, _ context.Context) error {
		if s.now().state == searchOver {
			return nil
		}
		patience, cancel := context.WithTimeout(ctx, searchJoinTime)
		defer cancel()
		report, err := j.run(ctx, patience)
		if report.AlreadyMember {
			s.enterState(searchOver)
		}
		if report.Replaced+report.Lost > 0 {
			n.log.Warn("this node and its cluster had different values for some keys, and the later write has won",
				"replaced_in_cluster", report.Replaced, "dropped_here", report.Lost)
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		s.setReason(reasonOf(err), errors.Is(err, admin.ErrConflict))
	}
}

// reason returns why the node is not ready; "" if the search does not keep it from that.
func (s *search) reason() string { return s.now().why }

func (s *search) now() standing {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.standing
}

// refusal returns why clients are not let in to ms; "" if they are. They are refused while this node is alone
// and should be in a cluster.
func (s *search) refusal(ms *member.Member) string {
	if why := s.reason(); why != "" && ms.IsStandalone() {
		return why
	}
	return ""
}
