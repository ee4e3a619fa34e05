package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// How a node joins a cluster. It serves requests all the time, but in steps 5 to 8 they wait, usually for
// less than a second. After a crash, Node.continueChange goes on with the step in the third column. That is
// the right step if the crash came after the second column was stored.
//
//	step                                                  stored in it          a start after a crash goes on with
//	 1 findCluster asks the contacts who they are         nothing               nothing: there is no join
//	 2 leave the present cluster, if it has other nodes   see leave.go          nothing: this node stands alone
//	 3 fsm.Departing: others cannot join this node        own Raft log          admitJoiners: others can join again
//	 4 choose a new node id                               state.Join            step 5
//	 5 openMembership under the new id                    new Raft directory    step 5
//	 6 becomePeer: the other cluster adds the new id      its Raft log          step 5: it finds out in step 6
//	 7 switchOver: the new membership is the current one, state.Membership,     step 8
//	   the old copies are still to be imported            state.Import
//	 8 start the copies, open the gate                    nothing               step 8
//	 9 importAll writes the old records to the cluster,   no state.Import       nothing: the join is done
//	   then the old copies are deleted
//	10 wait until this node has its share of the copies   nothing               nothing: the join is done
//
// If the other cluster refuses in step 6, stayAlone undoes steps 3 to 5. But an answer may get lost. Then the
// cluster may count on the new id, and its vote, without this node knowing. So a refusal counts only in two
// cases. In the first one, the join was aborted there for ever. In the second one, the new Raft log is still
// empty, so no node has ever heard of the new id. The new id is never used again.
//
// If the other cluster falls silent for good at this very moment, this node gives the join up after
// Config.ReplaceAfter. If the other cluster comes back, it drops the new id after the same time.
//
// If both sides have a key, the later write wins. Versions (stamps) are times, so the clocks of both sides
// matter. The join has a stamp S by the other cluster's clock. What this node brings is written at S at most,
// and whatever clients write after step 6 gets more than S. Example: S is 1000, and this node's clock is
// ahead. Its record of version 1700 is imported as 1000, and loses against a write after the join, which gets
// 1001 or more.

const (
	// retryPause is about how long a join waits before it asks again.
	retryPause = 200 * time.Millisecond
	// followTime is how long a node that others have joined meanwhile stays with them. In this time its
	// target may join them, too. Afterwards the node leaves them. See joinTarget.
	followTime = 5 * time.Second
	// waitingTime is how long a join waits for a node that looks for a cluster, and begins one in quietTime.
	waitingTime = 2 * quietTime
)

var (
	// errMoving says that the cluster to join, or this node's own, has changed, and the join has to start
	// again. Nothing else has happened.
	errMoving = errors.New("the cluster to join is joining another one")
)

// joining is one request to join, over all its tries.
type joining struct {
	node      *Node
	contacts  []admin.Contact
	ordered   bool      // by an operator
	wasAlone  bool      // when it was asked
	hasLeft   bool      // another cluster, for this join
	since     time.Time // when it began, or when the node was last seen to stay (see joinTarget)
	cancelled uint64    // Node.cancelledLeaves when it was asked
}

func newJoining(n *Node, contacts []admin.Contact, ordered bool) *joining {
	return &joining{
		node: n, contacts: contacts, ordered: ordered, since: time.Now(), wasAlone: n.membership().IsStandalone(),
		cancelled: n.cancelledLeaves.Load(),
	}
}

// Join leaves the present cluster, if it has other nodes, and joins the cluster of the first contact that
// answers. If the node cannot find its own cluster, it first looks for that at the contacts.
func (n *Node) Join(client context.Context, contacts []admin.Contact) (report admin.JoinReport, err error) {
	n.search.change(func(now *standing) { now.latest = contacts })
	if ms := n.membership(); ms.Quorum.Err() != nil {
		ms.Quorum.Refresh(client)
	}
	j, done := newJoining(n, contacts, true), admin.JoinReport{}
	err = n.change(client, func(ctx, client context.Context) (err error) {
		done, err = j.run(ctx, client)
		return err
	})
	if err == nil { // else the join may go on
		report = done
	}
	return report, err
}

func (j *joining) run(ctx, client context.Context) (admin.JoinReport, error) {
	err := j.changeCluster(ctx, client)
	switch {
	case errors.Is(err, errMember):
		report := admin.JoinReport{AlreadyMember: true}
		if m := j.node.membership().Raft.Map(); m != nil { // the node may have rejoined by itself just now
			report.Waiting = j.node.membership().Quorum.CountUnserved(m)
		}
		return report, nil
	case err != nil && j.hasLeft:
		return admin.JoinReport{}, fmt.Errorf("%w; this node has left its former cluster and is standalone", err)
	case err != nil:
		return admin.JoinReport{}, err
	}
	return j.node.finishJoin(ctx)
}

// changeCluster takes steps 1 to 8. It starts again while one of the clusters is joining another one.
func (j *joining) changeCluster(ctx, client context.Context) error {
	j.node.search.target.Store(&joinTarget{since: time.Now()})
	defer j.node.search.target.Store(nil)
	patience, cancel := member.WhileAll(ctx, client)
	defer cancel()
	for {
		c, err := j.prepare(ctx, patience)
		if err == nil {
			err = j.begin(ctx, c)
		}
		if !errors.Is(err, errMoving) {
			return err
		}
		if clock.SleepWithJitter(patience, retryPause) != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
		}
	}
}

// prepare takes steps 1 and 2. It returns a cluster when this node stands alone and can join it.
func (j *joining) prepare(ctx, patience context.Context) (*otherCluster, error) {
	ms := j.node.membership()
	if j.node.savedState().Import != nil && ms.IsStandalone() {
		// The data that an earlier join has brought is imported first. The next join takes its stamp S
		// afterwards, so that no write that is made here meanwhile is above S.
		if _, err := j.node.finishJoin(ctx); err != nil {
			return nil, err
		}
	}
	c, err := j.findCluster(patience, ms)
	if err != nil {
		return nil, err
	}
	target := &joinTarget{address: c.address(), stays: staysInRing(patience, ms, &c.Info)}
	j.node.search.target.Store(target)
	if target.stays {
		j.since = time.Now()
	}
	switch alone := ms.IsStandalone(); {
	case !alone && j.wasAlone && time.Since(j.since) < followTime:
		return nil, errMoving // others have come, and perhaps the target follows them
	case !alone:
		err := j.node.leave(ctx, patience, false, j.cancelled)
		if errors.Is(err, fsm.ErrLastPeer) && expectsPeer(ms) {
			return nil, errMoving
		}
		if err != nil {
			return nil, fmt.Errorf("leave the present cluster first: %w", err)
		}
		j.hasLeft = true
		return nil, errMoving // the other cluster may have changed meanwhile
	case c.Discovering && time.Since(j.since) > waitingTime:
		return nil, fmt.Errorf("%w: %s has no cluster yet, and refuses clients: its /readyz says what it waits for",
			partition.ErrUnavailable, c.Name)
	case c.Departing:
		return nil, errMoving
	}
	return c, nil
}

// begin takes steps 3 to 8. After an error everything is as it was before step 3.
func (j *joining) begin(ctx context.Context, c *otherCluster) error {
	old := j.node.membership()
	intent := joinIntent{
		ID:       randomID(),
		Name:     j.node.cfg.Name,
		Address:  j.node.address,
		Zone:     j.node.cfg.zoneIn(j.node.address, &c.Info),
		Stamp:    c.Stamp,
		Contacts: c.addresses,
		Membership: member.Record{
			Generation:  j.node.savedState().LastGeneration + 1,
			Node:        partition.NodeID(randomID()),
			Cluster:     c.Cluster,
			Incarnation: 1,
			Settings:    c.Settings,
			Ordered:     j.ordered,
		},
	}
	switch err := old.Raft.Propose(ctx, &fsm.Departing{JoinID: intent.ID}); {
	case errors.Is(err, fsm.ErrNotAlone), errors.Is(err, fsm.ErrDeparting):
		return errMoving
	case err != nil:
		return fmt.Errorf("keep others from joining this node: %w", err)
	}
	err := j.node.saveState(func(s *state) {
		s.Join = &intent
		s.LastGeneration = intent.Membership.Generation
	})
	if err != nil {
		return err
	}
	m := move{node: j.node, old: old, joinIntent: intent}
	return m.carryOut(ctx)
}

// finishJoin takes steps 9 and 10.
func (n *Node) finishJoin(ctx context.Context) (admin.JoinReport, error) {
	ms, im := n.membership(), n.imports.Load()
	ctx, cancel := ms.WhileMember(ctx)
	defer cancel()
	if err := n.importAll(ctx, ms, im); err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return admin.JoinReport{}, fmt.Errorf("import this node's data: %w", cause)
		}
		n.fail(err)
		return admin.JoinReport{}, err
	}
	m, err := ms.WaitUntilSettled(ctx)
	if err != nil {
		return admin.JoinReport{}, fmt.Errorf("wait for this node's replicas: %w", context.Cause(ctx))
	}
	ms.WaitForOthers(ctx, ms.Record.Cluster, ms.Peers.Active(), m.Version)
	count := im.Progress()
	report := admin.JoinReport{
		Imported: count.Imported, Replaced: count.Replaced, Lost: count.Lost, Waiting: ms.Quorum.CountUnserved(m),
	}
	n.log.Info("joined", "cluster", ms.Record.Cluster,
		"imported", report.Imported, "replaced", report.Replaced, "lost", report.Lost)
	if report.Waiting > 0 {
		n.log.Warn("some partitions are unavailable because their nodes are down: start those again, or run dht forget", "partitions", report.Waiting)
	}
	return report, nil
}

// joinTarget is the node to which a node goes that is about to join others.
//
// If others joined such a node, it would leave them again a moment later. So a node that stands alone and has
// a target lets no others in, and those that want to join it wait. But often all nodes of a new cluster start
// at the same moment, each with --join. Then they may wait in a ring:
//
//	a joins b, b joins c, c joins a
//
// The joins may form a ring. Then the node whose cluster has the lowest id stays, and lets the next one in.
// Example: a is the lowest. c joins a. Then b joins c, which is in a's cluster now. At last, a finds that b
// is in its own cluster. So a is a member already, and its join is done.
type joinTarget struct {
	address string    // "" if no contact has answered yet
	since   time.Time // without an address: when the join began; no node is let in for joinrpc.InfoTimeout
	stays   bool      // it is the lowest in a ring
}

// maxRing is how many nodes a ring may have. In a longer one the joins wait until one is given up.
const maxRing = 64

// refusesJoiners reports whether this node stands alone and is about to join others.
func (s *search) refusesJoiners(ms *member.Member) bool {
	t := s.target.Load()
	switch {
	case !ms.IsStandalone(), t != nil && t.stays:
		return false
	case s.refusal(ms) != "":
		return true
	}
	return t != nil && (t.address != "" || time.Since(t.since) < joinrpc.InfoTimeout)
}

// staysInRing reports whether the targets, from the node described by info on, lead back to this node's
// cluster, and none on the way has a cluster with a lower id.
func staysInRing(ctx context.Context, ms *member.Member, info *joinrpc.Info) bool {
	for range maxRing {
		if info.Joining == "" || info.Cluster < ms.Record.Cluster {
			return false
		}
		asking, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
		next, err := ms.JoinRPC.Info(asking, info.Joining, joinrpc.Request{})
		cancel()
		if err != nil {
			return false
		}
		switch next.Cluster {
		case ms.Record.Cluster:
			return true
		case info.Cluster:
			return false // it is its own target
		}
		info = next
	}
	return false
}

// expectsPeer reports whether a peer is on its way into this cluster. Such a peer was added, and has not
// shown itself yet. It will come, or be dropped again.
func expectsPeer(ms *member.Member) bool {
	m := ms.Raft.Map()
	return m != nil && slices.ContainsFunc(m.Peers, func(p partition.Peer) bool {
		return p.ID != ms.Record.Node && p.Importing && p.Incarnation == 1 && p.State != partition.Leaving &&
			!slices.ContainsFunc(m.Table, func(r partition.Row) bool { return slices.Contains(r.InSync, p.ID) })
	})
}

// otherCluster is a cluster that this node can join, as one of its peers has described it.
type otherCluster struct {
	joinrpc.Info
	addresses []string // of its peers; the one that has answered comes first
}

func (c *otherCluster) address() string {
	m := partition.Map{Peers: c.Peers}
	if p, ok := m.Peer(c.Node); ok {
		return p.Address
	}
	return c.addresses[0]
}

var (
	// errMember is returned by findCluster if a contact is in this node's own cluster.
	errMember = errors.New("already a member")
	// errSelfJoin is returned by findCluster if the only contact is this node itself.
	errSelfJoin = fmt.Errorf("%w: a node cannot join itself; name another one", admin.ErrJoin)
)

// findTime is how long contacts are asked again whose connection breaks, as when they are joining others.
const findTime = 2 * time.Second

// whyApart returns why this node and the one that has answered for c cannot be peers; "" if they can. They
// cannot if one does not reach the other at the address that all are told.
func whyApart(ctx context.Context, ms *member.Member, c *otherCluster) string {
	asked, told := c.addresses[0], c.address()
	if c.CallbackError != "" {
		return fmt.Sprintf("%s does not reach this node at its own address %s (%s): "+
			"say with --host or --advertise where others reach it", asked, ms.JoinRPC.Address, c.CallbackError)
	}
	if told == asked {
		return ""
	}
	if why := ms.JoinRPC.CheckReachable(ctx, c.Node, told); why != "" {
		return fmt.Sprintf("%s at %s advertises the address %s, which this node cannot reach (%s): "+
			"start %[1]s again, and say with --host or --advertise where others reach it", c.Name, asked, told, why)
	}
	return ""
}

// isAbsent reports whether err says that no process listens at an address.
func isAbsent(err error) bool {
	var dns *net.DNSError
	return errors.Is(err, syscall.ECONNREFUSED) || errors.As(err, &dns)
}

// unreachable says that a node cannot be asked. The text is the same for everything that is not a node.
// Otherwise a client could explore this node's network by joins.
func unreachable(address string, err error) string {
	if errors.Is(err, joinrpc.ErrNoInfo) {
		return err.Error()
	}
	return fmt.Sprintf("no node answers at %s (this node's log says more)", address)
}

func clusterFlag(name string) string {
	if name == "" {
		return "no --cluster"
	}
	return fmt.Sprintf("--cluster %q", name)
}

// findCluster asks the contacts, in order, until one is in a cluster that this node can join. Nothing is
// given up before that is known.
func (j *joining) findCluster(ctx context.Context, ms *member.Member) (*otherCluster, error) {
	for begun := time.Now(); ; {
		c, again, err := j.askContacts(ctx, ms)
		if !again || time.Since(begun) > findTime || clock.SleepWithJitter(ctx, retryPause) != nil {
			return c, err
		}
	}
}

// askContacts asks each contact once. again reports whether it is worth asking all of them again.
func (j *joining) askContacts(ctx context.Context, ms *member.Member) (
	c *otherCluster, again bool, err error) {
	var silent []string
	self := false
	var addresses []string
	for _, contact := range j.contacts {
		addresses = append(addresses, j.node.cfg.addressesOf(ctx, contact)...)
	}
	for _, address := range addresses {
		info, err := ms.JoinRPC.Info(ctx, address, joinrpc.Request{CallbackAddress: j.node.address})
		switch {
		case ctx.Err() != nil:
			return nil, false, fmt.Errorf("%w: %w", partition.ErrUnavailable, ctx.Err())
		case err != nil:
			j.node.log.Info("cannot join through this address", "address", address, "error", err)
			if text := joinrpc.ExplainRefusal(err); text != "" {
				return nil, false, fmt.Errorf("%w: %s: %s", admin.ErrConflict, address, text)
			}
			again = again || !isAbsent(err)
			silent = append(silent, unreachable(address, err))
			continue
		case info.Node == ms.Record.Node && ms.IsStandalone():
			self = true
			continue
		case info.Cluster == ms.Record.Cluster && ms.IsOver():
			// It has to leave first. Otherwise the data that it has kept would not come along.
			return nil, false, fmt.Errorf("%w: %s", admin.ErrConflict, j.node.gate.whyClosed())
		case info.Cluster == ms.Record.Cluster:
			return nil, false, errMember
		case info.QuorumLoss != "":
			silent = append(silent, fmt.Sprintf("%s: %s", info.Name, info.QuorumLoss))
			continue
		}
		if err := j.node.cfg.checkCluster(ms, info); err != nil {
			return nil, false, err
		}
		c := &otherCluster{Info: *info, addresses: []string{address}}
		if why := whyApart(ctx, ms, c); why != "" {
			again = true
			silent = append(silent, why)
			continue
		}
		for _, p := range info.Peers {
			if p.Address != address && p.State == partition.Active {
				c.addresses = append(c.addresses, p.Address)
			}
		}
		return c, false, nil
	}
	if self && silent == nil {
		return nil, false, errSelfJoin
	}
	if self {
		silent = append(silent, "and the node itself, which cannot join itself")
	}
	return nil, again, fmt.Errorf("%w: no node of the list can be joined: %s",
		partition.ErrUnavailable, strings.Join(silent, "; "))
}

// checkCluster refuses a cluster that this node cannot join.
func (c Config) checkCluster(ms *member.Member, info *joinrpc.Info) error {
	_, returns := c.formerSelf(ms.JoinRPC.Address, info)
	if own := ms.Record.Settings.Name; own != info.Settings.Name && (own != "" || !returns) {
		return fmt.Errorf("%w: the cluster of %s has %s, and this node %s: start it with the same --cluster if it belongs there",
			admin.ErrConflict, info.Name, clusterFlag(info.Settings.Name), clusterFlag(own))
	}
	if err := c.checkSettings(info.Settings); err != nil {
		return fmt.Errorf("%w: this node was started with settings that the cluster of %s does not have: %w",
			admin.ErrConflict, info.Name, err)
	}
	m := partition.Map{Peers: info.Peers}
	if p, taken := m.PeerNamed(c.Name); taken && p.State == partition.Active && p.Address != ms.JoinRPC.Address {
		return fmt.Errorf("%w: the cluster of %s has a peer named %q already, at %s: stop that one, or start this node under another --name; if it is dead, this node takes its place within seconds",
			admin.ErrConflict, info.Name, p.Name, p.Address)
	}
	if c.zoneIn(ms.JoinRPC.Address, info) == "" && m.HasZones() {
		p, _ := m.Peer(info.Node)
		return fmt.Errorf("%w: %w; %s has --zone %s", admin.ErrConflict, fsm.ErrNoZone, info.Name, p.Zone)
	}
	return nil
}

// zoneIn returns the zone of this node in a cluster that it joins. Without --zone, a node that has lost its
// data gets the zone that it had there.
func (c Config) zoneIn(address string, info *joinrpc.Info) string {
	if p, found := c.formerSelf(address, info); found && c.Zone == "" {
		return p.Zone
	}
	return c.Zone
}

// addressesOf returns the addresses behind a contact, the lowest first.
func (c Config) addressesOf(ctx context.Context, contact admin.Contact) []string {
	host, port, err := net.SplitHostPort(contact.Address)
	if err != nil {
		return []string{contact.Address}
	}
	ctx, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
	defer cancel()
	found, err := c.Lookup(ctx, host)
	ips := slices.Clone(found) // others may have been given the same slice
	for i, ip := range ips {
		ips[i] = ip.Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare) // IPv4 first
	ips = slices.Compact(ips)
	// One address of each family means one machine, such as localhost. Clients try both.
	if err != nil || len(ips) < 2 || len(ips) == 2 && ips[0].Is4() && ips[1].Is6() {
		return []string{contact.Address}
	}
	var all []string
	for _, ip := range ips {
		all = append(all, net.JoinHostPort(ip.String(), port))
	}
	return all
}
