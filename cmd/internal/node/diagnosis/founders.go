package diagnosis

import (
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/shell"
)

// reportMissingFounders names the founders that have never joined. The map does not know them, so by the map alone a
// single node would be a healthy cluster.
func (s *evaluation) reportMissingFounders(names []string) {
	if len(names) == 0 {
		return
	}
	s.addReason("founders of this cluster (--bootstrap-expect) have never joined: %s; "+
		"their logs say why: check that all nodes reach each other's port; to go on without one: dht forget %s",
		english.List(names, func(name string) string { return name }), shell.Operand(names[0]))
}
