package node

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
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

// blocker returns why the node named self must not bootstrap, or "" if all founders are there and have no cluster.
func (f Founders) blocker(self string, results map[string]joinrpc.InfoResult) string {
	present := map[string]bool{self: true} // by name, since a node may respond at several addresses
	for _, res := range results {
		if res.Err != nil || !res.Info.Discovering {
			continue
		}
		if res.Info.KnowsCluster && res.Info.Name != self {
			return "this node waits for the cluster that another node has found (--bootstrap-expect)"
		}
		present[res.Info.Name] = true
	}
	if f.Names == nil && len(present) < f.Count {
		return fmt.Sprintf("this node waits for its cluster, or for the %d founders of a new one (--bootstrap-expect): it has found %d",
			f.Count, len(present))
	}
	missing := slices.DeleteFunc(slices.Clone(f.Names), func(name string) bool { return present[name] })
	if len(missing) > 0 {
		return "this node waits for its cluster, or for these founders of a new one (--bootstrap-expect): " + strings.Join(missing, ", ")
	}
	if f.Names != nil && f.Names[0] != self {
		return fmt.Sprintf("this node waits for its cluster, or for %s to bootstrap one (--bootstrap-expect)", f.Names[0])
	}
	return ""
}

// founders returns the nodes that this one must find before it bootstraps. There are none if an operator has made it
// a cluster of its own, by a recovery or by dht leave --alone.
func (d *discovery) founders(mbr *member.Member) Founders {
	b := mbr.Record.Bootstrap
	isAlone := b != nil && b.Left && !d.node.hasDeparted(mbr.Record.Cluster)
	if isAlone || d.node.state().isRecovered() {
		return Founders{}
	}
	return d.node.cfg.Founders
}
