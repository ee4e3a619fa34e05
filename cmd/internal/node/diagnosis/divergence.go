package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
)

const divergenceAdvice = `before you follow any other advice, follow "Partition maps diverged" in the manual`

// findDivergence collects the fenced nodes, and the nodes with conflicting partition maps, from all reports.
func (s *evaluation) findDivergence() {
	isFenced := make(map[string]bool)
	for _, node := range s.Nodes {
		if node.Responsive {
			for _, d := range node.Diverged {
				isFenced[d.Node] = isFenced[d.Node] || d.Fenced
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(isFenced)) {
		s.Diverged = append(s.Diverged, status.DivergedNode{Node: name, Fenced: isFenced[name]})
	}
}

func (s *evaluation) isFenced(name string) bool {
	return slices.Contains(s.Diverged, status.DivergedNode{Node: name, Fenced: true})
}

// reportDivergence puts a divergence before all other reasons, because their advice could destroy the only copy of a write.
func (s *evaluation) reportDivergence() {
	var reasons, unfenced []string
	for _, d := range s.Diverged {
		if d.Fenced {
			reasons = append(reasons, fmt.Sprintf("%s is fenced, because its partition map diverged from the cluster's; "+
				"it may have the only copy of acknowledged writes, so keep its data directory; %s", d.Node, divergenceAdvice))
		} else {
			unfenced = append(unfenced, d.Node)
		}
	}

	switch {
	case len(unfenced) > 0:
		s.Health = status.Failing
		s.Summary = "the cluster is split, so a key can have different values on different nodes"
		reasons = append(reasons, fmt.Sprintf("conflicting partition maps were found on %s; stop the clients, and keep all data "+
			"directories; %s", strings.Join(unfenced, ", "), divergenceAdvice))
	case len(reasons) > 0 && s.Health == status.Healthy:
		s.Health = status.Degraded
	}
	s.Reasons = slices.Insert(s.Reasons, 0, reasons...)
	if len(reasons) > 0 {
		s.Steps = []remedy.Step{remedy.Inspect.As(divergenceAdvice)} // no other step is safe yet
	}
}
