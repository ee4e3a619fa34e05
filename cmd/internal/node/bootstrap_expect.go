package node

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// Founders are the nodes that a new cluster starts with. None of them bootstraps until all respond and have no
// cluster, so a node that starts empty and cut off does not take itself for a new cluster. The zero value expects
// nobody.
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

// blocker returns why the node named self must not bootstrap, or "" if it may. contacts has the addresses behind each
// entry of --join. Only these count, and all must respond: a silent one may be a member of the cluster, even if it is
// no founder.
func (f Founders) blocker(self string, contacts [][]string, results map[string]joinrpc.InfoResult) string {
	if f.Count == 0 {
		return ""
	}

	present := map[string]bool{self: true} // by name, since a node may respond at several addresses
	for _, address := range slices.Concat(contacts...) {
		res := results[address]
		if res.Err != nil || !res.Info.Discovering || res.Info.Name == self {
			continue
		}
		if res.Info.KnowsCluster {
			return fmt.Sprintf("this node waits for the cluster that %s has or knows (--bootstrap-expect)", res.Info.Name)
		}
		present[res.Info.Name] = true
	}

	missing := slices.DeleteFunc(slices.Clone(f.Names), func(name string) bool { return present[name] })
	silent := silentAddresses(contacts, results)
	const waits = "this node waits for its cluster, or "
	switch {
	case len(missing) > 0:
		return waits + "for these founders of a new one (--bootstrap-expect): " + strings.Join(missing, ", ")
	case len(present) < f.Count:
		return fmt.Sprintf(waits+"for the %d founders of a new one (--bootstrap-expect): it has found %d", f.Count, len(present))
	case f.Names != nil && f.Names[0] != self:
		return fmt.Sprintf(waits+"for %s to bootstrap one (--bootstrap-expect)", f.Names[0])
	case len(silent) > 0:
		return waits + "for these addresses of --join to say that there is none (--bootstrap-expect): " + strings.Join(silent, ", ")
	}
	return ""
}

// awaited returns whom a cluster must wait for that is bootstrapped now. If the founders are only a number, their names
// are those of the contacts that look for a cluster.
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

// bootstrapWith records the founders, if there are any, and then bootstraps. This node has reached them, but they may
// not reach it.
func (d *discovery) bootstrapWith(ctx context.Context, mbr *member.Member, founders *fsm.AwaitedFounders) {
	if founders != nil && mbr.Raft.Map().Level >= partition.FoundersLevel {
		if err := mbr.Raft.Propose(ctx, founders); err != nil {
			d.node.log.Debug("record the founders", "error", err) // the next poll tries again
			return
		}
	}
	d.bootstrap(ctx)
}

// silentAddresses returns the addresses that have not responded. If a name has responded in one IP family only, the
// nodes do not listen on the other, which is left out.
func silentAddresses(contacts [][]string, results map[string]joinrpc.InfoResult) (silent []string) {
	isIPv6 := func(address string) bool { return strings.HasPrefix(address, "[") }
	for _, addresses := range contacts {
		responding := make(map[bool]bool) // by isIPv6
		for _, address := range addresses {
			if results[address].Err == nil {
				responding[isIPv6(address)] = true
			}
		}

		for _, address := range addresses {
			if results[address].Err != nil && (len(responding) == 0 || responding[isIPv6(address)]) {
				silent = append(silent, address)
			}
		}
	}
	return silent
}

// isExempt reports whether the node has founders, but need not wait for them, because its cluster of one is no
// accident: it has bootstrapped it with them, or an operator has made it, by a recovery or by dht leave --alone.
func (d *discovery) isExempt(mbr *member.Member) bool {
	r := mbr.Record
	if d.node.cfg.Founders.Count == 0 || r.Bootstrap == nil || d.node.hasDeparted(r.Cluster) {
		return false
	}
	return r.Bootstrap.Left || r.Ordered || d.node.state().Founded == r.Cluster
}
