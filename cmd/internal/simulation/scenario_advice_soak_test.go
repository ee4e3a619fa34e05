//go:build soak

package simulation

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

var mishapsFlag = flag.Int("mishaps", 30, "number of random simulations whose mishaps run without the faults before them")

// The mishaps take little time compared with the faults before them, so this test runs those of more worlds.
func TestAdviceAtRandom(t *testing.T) {
	worlds, err := selectWorlds(soak.Seed(t), *mishapsFlag, *withFlag)
	harness.Must(t, err)

	for _, w := range slices.DeleteFunc(worlds, func(w *world) bool { return !w.hasMishaps() }) {
		t.Run(fmt.Sprint(w.seed), func(t *testing.T) {
			note(t, "to run it again: go test -tags=soak ./cmd/internal/simulation -run AdviceAtRandom -seed=%d -mishaps=1 -count=5", w.seed)
			harness.Must(t, runMishapsAlone(t, w))
		})
	}
}
