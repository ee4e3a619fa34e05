package simulation

import (
	"fmt"
	"testing"

	"pipelinedht/tests/soak"
)

// P17, for each kind of damage in each kind of file, on one node of three. The clients check every key and every backup,
// and that calls go on. A seed takes each cell in one state of the node, and the gate only one cell for each kind of file.
func TestDamageToOneNodeCostsNoKey(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	for round := range soak.Size(1, len(everyDamageKind)) {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			w := worldWith(seed)
			r := w.random(fmt.Sprint("damage ", round))
			runWorld(t, w, func(f *faults) {
				for i, files := range everyFileKind {
					kind := everyDamageKind[(i+round)%len(everyDamageKind)]
					f.damageFile(r, oneOf(r, w.names()...), files, kind, oneOf(r, everyNodeState...))
				}
			})
		})
	}
}
