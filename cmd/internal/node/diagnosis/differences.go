package diagnosis

import (
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
)

// noteDifferences summarizes the differences that primaries have found between replicas. It does not change Health,
// because the runbooks that fix a difference wait for a healthy cluster.
func (s *evaluation) noteDifferences() {
	for _, odd := range s.Nodes {
		sum, finders := s.differenceOf(odd.Name)
		if sum.Keys == 0 {
			continue
		}

		s.Differences = append(s.Differences, sum)
		s.Notes = append(s.Notes, fmt.Sprintf("%s differs from %s in at least %s, so a failover can change what clients read; "+
			`search the log of %s for "replicas differ", and follow "Replicas differ" in the manual before you restart a node; `+
			"do not replace a node by dht join and dht leave, which can copy wrong values to other replicas",
			odd.Name, english.List(sum.From, func(name string) string { return name }), english.Count(sum.Keys, "key", "keys"),
			formatNames(finders)))
	}
}

// differenceOf sums the differences reported for the named node, and returns the nodes that reported them.
func (s *evaluation) differenceOf(name string) (sum status.Difference, finders []status.NodeStatus) {
	sum.Node = name
	for _, node := range s.Nodes {
		if !node.Responsive {
			continue
		}
		for _, d := range node.Differences {
			if d.Node == name {
				sum.Keys += d.Keys
				sum.From = append(sum.From, d.From...)
				finders = append(finders, node)
			}
		}
	}

	slices.Sort(sum.From)
	sum.From = slices.Compact(sum.From)
	return sum, finders
}
