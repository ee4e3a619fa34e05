package node

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/fsm"
	"pipelinedht/partition/admin"
)

// Founders are the nodes that a new cluster starts with (--bootstrap-expect). No founder bootstraps until all of them
// respond and have no cluster. That matters if --join is a DNS name, which may resolve to only some of the nodes. The
// zero value expects no nodes beyond those at the --join addresses.
type Founders struct {
	Count int
	Names []string // nil if any Count nodes will do
}

// ParseFounders parses the value of --bootstrap-expect: a number, or names with commas between them.
func ParseFounders(text string) (Founders, error) {
	if text == "" {
		return Founders{}, nil
	}

	count, err := strconv.Atoi(text)
	if err == nil && count < 1 {
		return Founders{}, fmt.Errorf("give 1 or more nodes, not %d", count)
	}
	if err == nil {
		return Founders{Count: count}, nil
	}

	var names []string
	for name := range strings.SplitSeq(text, ",") {
		name = strings.TrimSpace(name)
		if err := admin.CheckName(name); err != nil {
			return Founders{}, err
		}
		if slices.Contains(names, name) {
			return Founders{}, fmt.Errorf("%s is named twice", name)
		}
		names = append(names, name)
	}
	return Founders{Count: len(names), Names: names}, nil
}

// blocker returns why the node named self must not bootstrap yet, or nothing if it may. contacts has the
// resolved addresses of each --join entry, and only nodes at those addresses count towards the expected nodes. Every
// address must respond, because an unresponsive node may belong to an existing cluster. A node with keys does not
// defer to the first of the expected names.
func (f Founders) blocker(self string, hasKeys bool, contacts [][]string, results map[string]joinrpc.InfoResult) remedy.Advice {
	present := map[string]bool{self: true} // by name, since a node may respond at several addresses
	for _, address := range slices.Concat(contacts...) {
		res := results[address]
		if res.Err != nil || !res.Info.Discovering || res.Info.Name == self {
			continue
		}
		if res.Info.KnowsCluster {
			return remedy.Advisef("this node waits for an existing cluster that %s belongs to or knows of; for the reason, run: dht ready --addr %s",
				res.Info.Name, shell.Quote(address))
		}
		present[res.Info.Name] = true
	}

	missing := slices.DeleteFunc(slices.Clone(f.Names), func(name string) bool { return present[name] })
	unresponsive := unresponsiveAddresses(contacts, results)
	const waits = "this node waits for its cluster, or "
	var advice remedy.Advice
	switch {
	case len(missing) > 0:
		advice = remedy.Advisef(waits+"for these founders of a new cluster (--bootstrap-expect): %s; %s; only if they are gone for good, %s",
			strings.Join(missing, ", "), remedy.Start.As("start those nodes", missing...),
			remedy.Inspect.As("restart the other nodes without them in --bootstrap-expect and --join"))
	case len(present) < f.Count:
		advice = remedy.Advisef(waits+"for the %d founders of a new cluster (--bootstrap-expect): it has found %d; %s, and %s",
			f.Count, len(present), remedy.Start.As("start the others"), remedy.Inspect.As("check that --join lists them"))
	case f.Names != nil && f.Names[0] != self && !hasKeys:
		advice = remedy.Advisef(waits+"for %s to bootstrap one (--bootstrap-expect); that node's /readyz says what it waits for", f.Names[0])
	case len(unresponsive) > 0:
		advice = remedy.Advisef(waits+"for these --join addresses to confirm that no cluster exists: %s; %s; only if they are gone for good, %s",
			strings.Join(unresponsive, ", "), remedy.Start.As("start those nodes"), remedy.Inspect.As("restart this node without them in --join"))
	}
	if hasKeys && advice.Text != "" {
		return remedy.Advisef("%s; if this is a single node that has never had peers, it can serve meanwhile: %s", advice,
			remedy.Inspect.As("restart it without --join and --bootstrap-expect, and add them once the other nodes have joined"))
	}
	return advice
}

// awaited returns the nodes that --bootstrap-expect requires to join a newly bootstrapped cluster, or nil if there are
// none. If the flag gives only a count, the names are those of the contacts that are looking for a cluster.
func (f Founders) awaited(contacts [][]string, results map[string]joinrpc.InfoResult) *fsm.AwaitedFounders {
	switch {
	case f.Count < 2:
		return nil
	case f.Names != nil:
		return &fsm.AwaitedFounders{Names: f.Names}
	}

	var names []string
	for _, address := range slices.Concat(contacts...) {
		if res := results[address]; res.Err == nil && res.Info.Discovering {
			names = append(names, res.Info.Name)
		}
	}
	slices.Sort(names)
	return &fsm.AwaitedFounders{Names: slices.Compact(names), Enough: f.Count}
}

// bootstrapWith records the founders (the nodes of --bootstrap-expect), if any, in Raft, and then bootstraps. The
// record lets the status report founders that never join: this node has reached them, but they may be unable to reach
// this node.
func (d *discovery) bootstrapWith(ctx context.Context, mbr *member.Member, founders *fsm.AwaitedFounders) {
	if founders != nil {
		if err := mbr.Raft.Propose(ctx, founders); err != nil {
			d.node.log.Debug("cannot record the founders", "error", err) // the next poll tries again
			return
		}
	}
	d.bootstrap(ctx)
}

// unresponsiveAddresses returns the addresses that have not responded. If a host name has responded in only one IP family,
// the nodes are assumed not to listen on the other family, whose addresses are ignored.
func unresponsiveAddresses(contacts [][]string, results map[string]joinrpc.InfoResult) (unresponsive []string) {
	isIPv6 := func(address string) bool { return strings.HasPrefix(address, "[") }
	for _, addresses := range contacts {
		responding := make(map[bool]bool) // keyed by whether the address is IPv6
		for _, address := range addresses {
			if results[address].Err == nil {
				responding[isIPv6(address)] = true
			}
		}

		for _, address := range addresses {
			if results[address].Err != nil && (len(responding) == 0 || responding[isIPv6(address)]) {
				unresponsive = append(unresponsive, address)
			}
		}
	}
	return unresponsive
}

// skipsFounderWait reports whether the node has --join but need not wait for those nodes, because its single-node cluster
// is intentional. Either the node has already bootstrapped it, or an operator created it by a recovery or dht leave
// --alone.
func (d *discovery) skipsFounderWait(mbr *member.Member) bool {
	l := d.life()
	return d.hasJoinFlag() && (l.is(standingFounded|standingAlone) || (l.is(standingProvisional) && isLastMember(mbr)))
}

// isLastMember reports whether all other nodes have left this node's cluster. Releases up to 0.30.0 stored
// datadir.State.Founded only with --bootstrap-expect.
func isLastMember(mbr *member.Member) bool {
	if !mbr.IsStandalone() {
		return false
	}
	known, err := mbr.Raft.Inspect()
	return err == nil && known.FormerPeers > 0
}
