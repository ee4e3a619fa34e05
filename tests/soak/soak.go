// Package soak lets one test serve two runs. The gate, a plain go test ./..., runs it small and with a fixed seed, so
// that a failure is the fault of the change at hand. With the build tag soak it runs in full and with a new seed.
package soak

import (
	"flag"
	"time"
)

var seedFlag = flag.Uint64("seed", 0, "seed of random tests; 0: a fixed one, or a new one with the build tag soak")

// gateSeed is the seed of every random test in the gate.
const gateSeed = 1

// Logger is the part of testing.TB that Seed needs.
type Logger interface {
	Helper()
	Logf(format string, args ...any)
}

// Seed returns the seed of a random test, and logs it so that a failure can be repeated.
func Seed(t Logger) uint64 {
	t.Helper()
	seed := *seedFlag
	if seed == 0 {
		seed = Size[uint64](gateSeed, uint64(time.Now().UnixNano()))
	}
	t.Logf("seed %d (repeat with -seed=%d)", seed, seed)
	return seed
}

// Size returns gate in the gate, and full with the build tag soak.
func Size[T any](gate, full T) T {
	if Enabled {
		return full
	}
	return gate
}
