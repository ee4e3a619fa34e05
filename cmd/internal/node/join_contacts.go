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
