package diagnosis

import (
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
)

// reportMissingFounders reports the nodes of --bootstrap-expect that have never joined. They are not in the map, so the
// cluster would otherwise look healthy even with a single node.
func (s *evaluation) reportMissingFounders(names []string) {
	if len(names) == 0 {
		return
	}
	s.addReason("some founders of this cluster (--bootstrap-expect) have never joined: %s; %s; to continue without a founder: %s",
		english.List(names, func(name string) string { return name }),
		remedy.Inspect.As("check their logs, and check that all nodes can reach each other's ports"), remedy.Forget.Command(names[0]))
}
