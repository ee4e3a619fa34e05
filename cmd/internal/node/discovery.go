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

// discovery is how a node finds its cluster. Until it is in one, it serves no clients. Otherwise its own empty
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
// So a node begins only when it has heard of no cluster for bootstrapDelay.
//
// # Two clusters
//
// A node that was cut off for longer than bootstrapDelay may begin a second cluster. When it hears of the first
// one, it stops being ready. It sends the nodes there that have joined it meanwhile, and follows with its
// data.
//
// A join or leave that an operator asks for counts more than --join, and ends the search. The node then
// invites no others any more. Otherwise it would fetch the cluster from which it was taken.
type discovery struct {
	node discoveryNode

	// seenInCluster are the contacts that a founder has seen in its cluster, by address. If an operator takes one of
	// them to another cluster later, the founder does not go there.
	seenInCluster map[string]bool

	mu      sync.Mutex // guards standing and callers
	current discoveryStatus
	callers map[string]caller // by address

	// memberContacts are the contacts that were in this node's cluster, by address, and at which version of its map.
	// Only run uses it.
	memberContacts map[string]partition.Version

	redirects chan redirect // from the founder of this node's cluster
	newCaller chan struct{} // wakes a founder when there is a new caller

	// Clients wait until hold ends. It has ended from the start unless holdIfEmpty says otherwise.
	hold        context.Context
	releaseHold context.CancelFunc

	target atomic.Pointer[joinTarget] // nil if the node is not about to join others
}

// discoveryStatus is how far the search is.
type discoveryStatus struct {
	state          discoveryState
	reason         string          // why the node is not ready, as it is not in its cluster yet; "" if it is
	contacts       []admin.Contact // of --join; none if an operator has said otherwise
	latestContacts []admin.Contact // of --join, or of the last request to join; peers may be there now
	seed           string          // address of the node that this one asks first; "": not known yet
	bootstraps     bool            // this node begins a cluster if there is none
}

// discoveryNode is what discovery needs of its node.
type discoveryNode struct {
	cfg     *Config
	address string // advertised
	log     *slog.Logger
	changes *changeLock

	membership    func() *member.Member // the current one
	state         func() state
	clearDeparted func() error
	// newJoin prepares a join of the cluster at an address. The caller runs it under the change lock.
	newJoin func(address string) joinFunc
}

type discoveryState uint8

const (
	stateWaiting discoveryState = iota
	stateBootstrapped
	stateDone
	stateRedirected
)

const (
	// bootstrapDelay is how long a node must hear of no cluster before it begins one. Former peers connect several
	// times a second.
	bootstrapDelay = 5 * time.Second
	// discoveryInterval is about how long a node waits before it asks its contacts again.
	discoveryInterval = time.Second
	// discoveryJoinTimeout is how long one try to join may wait for the other cluster.
	discoveryJoinTimeout = 10 * time.Second
)

func newDiscovery(n discoveryNode) *discovery {
	d := &discovery{
		node:           n,
		current:        discoveryStatus{contacts: n.cfg.Join, latestContacts: n.cfg.Join},
		seenInCluster:  make(map[string]bool),
		callers:        make(map[string]caller),
		memberContacts: make(map[string]partition.Version),
		redirects:      make(chan redirect, 1),
		newCaller:      make(chan struct{}, 1),
	}
	d.hold, d.releaseHold = context.WithCancel(context.Background())
	d.releaseHold()
	if len(n.cfg.Join) == 0 {
		d.current.state = stateDone
	} else {
		d.current.reason = "discovery: this node is looking for the cluster of its --join"
	}
	return d
}

func (d *discovery) update(f func(*discoveryStatus)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(&d.current)
	if d.current.reason == "" {
		d.releaseHold()
	}
}

func (d *discovery) contactAddresses(ctx context.Context) (all []string) {
	for _, c := range d.status().latestContacts {
		all = append(all, d.node.cfg.resolveContact(ctx, c)...)
	}
	return all
}

// destination returns the address of the node that this one is about to join, or asks first while it waits, and
// whether it would begin a cluster itself.
func (d *discovery) destination() (address string, bootstraps bool) {
	if st := d.status(); st.state == stateWaiting {
		address, bootstraps = st.seed, st.bootstraps
	}
	if t := d.target.Load(); t != nil {
		address = t.address
	}
	return address, bootstraps
}

// setReason sets why the node is not ready. It logs only changes: as a warning if somebody must do something,
// such as give the node the secret of its cluster. Then clients are not held any longer either.
func (d *discovery) setReason(reason string, needsOperator bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current.state != stateDone && d.current.reason != reason {
		d.current.reason = reason
		level := slog.LevelInfo
		if needsOperator {
			level = slog.LevelWarn
			d.releaseHold()
		}
		d.node.log.Log(context.Background(), level, "not ready yet", "reason", reason)
	}
}

// enterState enters a state in which the node may be ready. The caller holds the token of Node.changes.
func (d *discovery) enterState(state discoveryState) {
	d.update(func(st *discoveryStatus) { st.state, st.reason = state, "" })
}

// stop ends the search, because an operator has decided where the node belongs.
func (d *discovery) stop() {
	d.update(func(st *discoveryStatus) { st.state, st.reason, st.contacts = stateDone, "", nil })
}

// enterCluster ends the search of a node that is in a cluster with others. The node stays there, whatever
// --join says. But if it has begun that cluster, before its last start, it goes on to listen for an older one
// that knows it.
func (d *discovery) enterCluster(r member.Record) {
	d.update(func(st *discoveryStatus) {
		if r.Ordered {
			st.contacts = nil
		}
		switch {
		case st.state == stateDone:
		case r.Bootstrap == nil:
			st.state, st.reason = stateDone, ""
		default:
			st.state, st.reason, st.contacts = stateBootstrapped, "", nil
		}
	})
}

// run searches until the node is in its cluster. Then it goes where that cluster's founder sends it.
func (d *discovery) run(ctx context.Context) {
	select {
	case <-time.After(holdDuration):
	case <-d.hold.Done():
	}
	lastHeard := time.Now() // of a cluster, or of another reason not to begin one
	for d.status().state != stateDone {
		mbr := d.node.membership()
		found := d.poll(ctx, mbr)
		switch {
		case ctx.Err() != nil:
			return
		case mbr != d.node.membership(): // an operator has moved the node meanwhile
		case found.claimed && !d.hasJoinFlag() && hasOperatorJoinedPeer(ctx, mbr):
			d.node.log.Warn("another cluster counts on this node, but an operator has joined nodes to this one: " +
				"run dht forget for this node there, or dht join for each node here")
			d.stop()
		case found.cluster != nil:
			lastHeard = time.Now()
			d.joinDiscovered(ctx, mbr, found)
		case found.claimed && mbr.IsStandalone():
			lastHeard = time.Now()
			d.setReason(found.blocker, found.needsOperator)
		case d.status().state == stateBootstrapped, !mbr.IsStandalone():
			d.bootstrap(ctx)
		case found.blocker != "":
			lastHeard = time.Now()
			d.setReason(found.blocker, found.needsOperator)
		case !d.hasJoinFlag():
			d.bootstrap(ctx)
		case time.Since(lastHeard) > bootstrapDelay:
			d.node.log.Info("discovery found no cluster: this node bootstraps one")
			d.bootstrap(ctx)
		default:
			d.setReason(fmt.Sprintf("this node bootstraps a cluster if it discovers none within %v", bootstrapDelay), false)
		}
		if d.sleep(ctx) != nil {
			return
		}
	}
	for {
		d.inviteContacts(ctx)
		select {
		case r := <-d.redirects:
			d.followRedirect(ctx, r)
		case <-time.After(discoveryInterval):
		case <-ctx.Done():
			return
		}
	}
}

// sleep waits before the next round of the search: less while clients are held, and not at all for a new caller.
func (d *discovery) sleep(ctx context.Context) error {
	interval := discoveryInterval
	if d.isHolding() {
		interval = retryInterval
	}
	select {
	case <-time.After(clock.JitteredBackoff(interval)):
	case <-d.newCaller:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// joinDiscovered joins a cluster. Nodes that have joined this one go first, so that none is left behind.
func (d *discovery) joinDiscovered(ctx context.Context, mbr *member.Member, found pollResult) {
	if d.status().state == stateBootstrapped && d.notReadyReason() == "" {
		d.setReason(fmt.Sprintf("this node had bootstrapped a second cluster: it stops serving, and brings its data to the first one, of %s at %s",
			found.cluster.Name, found.address), true)
	} else if d.isHolding() {
		d.setReason("this node has restarted empty, and rejoins its cluster at "+found.address, false)
	}
	if !redirectPeers(ctx, mbr, found.address) {
		d.join(ctx, found.address)
	}
}

// join tries once to join the cluster of the node at an address.
func (d *discovery) join(ctx context.Context, address string) {
	join := d.node.newJoin(address)
	err := d.node.changes.run(ctx, func(ctx, _ context.Context) error {
		if d.status().state == stateDone {
			return nil
		}
		waitCtx, cancel := context.WithTimeout(ctx, discoveryJoinTimeout)
		defer cancel()
		report, err := join(ctx, waitCtx)
		if report.AlreadyMember {
			d.enterState(stateDone)
		}
		if report.Replaced+report.Lost > 0 {
			d.node.log.Warn("this node and its cluster had different values for some keys, and the later write has won",
				"replaced_in_cluster", report.Replaced, "dropped_here", report.Lost)
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		d.setReason(reasonOf(err), errors.Is(err, admin.ErrConflict))
	}
}

// notReadyReason returns why the node is not ready; "" if the search does not keep it from that.
func (d *discovery) notReadyReason() string { return d.status().reason }

func (d *discovery) status() discoveryStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.current
}

// refusalReason returns why clients are not let in to ms; "" if they are. They are refused while this node is alone
// and should be in a cluster.
func (d *discovery) refusalReason(mbr *member.Member) string {
	if reason := d.notReadyReason(); reason != "" && mbr.IsStandalone() {
		return reason
	}
	return ""
}
