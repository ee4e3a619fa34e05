package simulation

import (
	"fmt"
	"testing"

	"pipelinedht/tests/soak"
)

// This tests P17 for each combination of corruption and file kind, on one of three nodes. The workloads check all keys,
// backups and liveness. The seed picks one node state per combination. Without the soak tag, only one combination runs
// per file kind.
func TestCorruptionOnOneNodeLosesNoKey(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	for round := range soak.Size(1, len(everyCorruptionKind)) {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			w := worldWith(seed)
			r := w.random(fmt.Sprint("damage ", round))
			runWorld(t, w, func(f *faults) {
				for i, files := range everyFileKind {
					kind := everyCorruptionKind[(i+round)%len(everyCorruptionKind)]
					f.corruptFileAndRepair(r, oneOf(r, w.names()...), files, kind, oneOf(r, everyNodeState...))
				}
			})
		})
	}
}
