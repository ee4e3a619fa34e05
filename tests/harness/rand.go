package harness

import "math/rand/v2"

// Rand returns a random source. Streams of the same seed are independent of each other.
func Rand(seed, stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, stream)) }
