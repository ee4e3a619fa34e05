//go:build soak

package soak_test

import (
	"flag"
	"testing"
	"testing/synctest"

	"pipelinedht/tests/soak"
)

func TestSeedIsSharedByTestAndItsSubtests(t *testing.T) {
	want := soak.Seed(t)
	check := func(t *testing.T) {
		if got := soak.Seed(t); got != want {
			t.Errorf("got seed %d, want the test's first seed, %d", got, want)
		}
	}

	t.Run("nested/subtest", check)
	synctest.Test(t, check)
	check(t)
}

// Each synctest bubble reuses the test's name and runs its own cleanups, like a repetition with -count.
func TestSeedChangesWhenTestIsRepeated(t *testing.T) {
	if flag.Lookup("seed").Value.String() != "0" {
		t.Skip("-seed fixes the seed")
	}

	var first, second uint64
	synctest.Test(t, func(t *testing.T) { first = soak.Seed(t) })
	synctest.Test(t, func(t *testing.T) { second = soak.Seed(t) })
	if first == second {
		t.Errorf("both repetitions got seed %d, want different seeds", first)
	}
}
