package diagnosis

import (
	"slices"
	"testing"

	"pipelinedht/cmd/internal/remedy"
)

func TestFullClusterAdvisesDuOnlyIfAllPartitionsAreServed(t *testing.T) {
	for unserved, want := range []bool{true, false} {
		s := newEvaluation(1, "a")
		s.Unserved = unserved
		advice := s.fullRemedy(nil)
		if got := slices.ContainsFunc(advice.Steps, func(step remedy.Step) bool { return step.Action == remedy.FindKeys }); got != want {
			t.Errorf("with %d unserved partitions: got %q, want dht du: %t", unserved, advice, want)
		}
	}
}
