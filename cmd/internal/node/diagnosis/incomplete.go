package diagnosis

import (
	"fmt"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// DescribeLacking says which partitions a recovered cluster still waits for, and how to end the wait.
func DescribeLacking(r *partition.Recovery) string {
	return fmt.Sprintf("this cluster was recovered, and no survivor has brought an in-sync replica of %s; "+
		"recover the other survivors, and join them to this cluster; "+
		"only if there is no other survivor, accept that those keys are missing or stale: dht raft recover --lose-data",
		english.Count(len(r.Lacking), "partition", "partitions"))
}

// reportIncomplete says why the cluster refuses keys that a survivor or a joiner may still bring.
func (s *evaluation) reportIncomplete(m *partition.Map) {
	if m.Recovery.IsWaiting() {
		s.addReason("%s", DescribeLacking(m.Recovery))
	}
	if importer, found := m.AwaitedImporter(0); found {
		s.addReason("%s has joined, and until it has imported its keys, listings and requests for missing keys wait or fail; "+
			"keep it running, or start it again; to give up its remaining keys instead, stop it, and run: dht forget %s",
			importer.Name, shell.Operand(importer.Name))
	}
}
