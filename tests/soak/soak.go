// Package soak lets a randomized test run in two modes. By default, as in make test, the test is small and has a fixed
// seed, so a new failure points to the change under test. With the soak build tag, it runs at full size with a random
// seed.
package soak

import (
	"flag"
	"math/rand/v2"
	"strings"
	"sync"
)

var seedFlag = flag.Uint64("seed", 0, "seed of random tests; 0: a fixed one, or a new one with the build tag soak")

// fixedSeed is the seed of every randomized test when the soak tag is not set.
const fixedSeed = 1

// maxSeed leaves room for tests that derive more seeds by counting up.
const maxSeed = 1 << 62

// T is the part of testing.TB that Seed needs.
type T interface {
	Helper()
	Name() string
	Cleanup(func())
	Logf(format string, args ...any)
}

// Seed returns the seed for a randomized test, and logs it so that -seed can reproduce a failure. Later calls from the
// same test or its subtests return the same seed. A test with several synctest bubbles must make its first call outside
// them, because each bubble otherwise counts as a separate run of the test.
func Seed(t T) uint64 {
	t.Helper()
	seed := *seedFlag
	if seed == 0 {
		seed = fixedSeed
		if Enabled {
			seed = randomSeed(t)
		}
	}
	t.Logf("seed %d (repeat with -seed=%d)", seed, seed)
	return seed
}

// activeSeeds holds the random seeds of the running tests, as uint64 values keyed by test name.
var activeSeeds sync.Map

// randomSeed returns the seed that t or one of its parents has drawn, or else draws one. The seed is forgotten when t ends,
// so that each repetition with -count gets a new one.
func randomSeed(t T) uint64 {
	for name := t.Name(); strings.Contains(name, "/"); {
		name = name[:strings.LastIndex(name, "/")]
		if seed, ok := activeSeeds.Load(name); ok {
			return seed.(uint64)
		}
	}

	seed, loaded := activeSeeds.LoadOrStore(t.Name(), 1+rand.Uint64N(maxSeed))
	if !loaded {
		t.Cleanup(func() { activeSeeds.Delete(t.Name()) })
	}
	return seed.(uint64)
}

// Size returns full under the soak build tag, and small otherwise.
func Size[T any](small, full T) T {
	if Enabled {
		return full
	}
	return small
}
