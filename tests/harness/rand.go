package harness

import (
	"math/rand/v2"
	"slices"
)

// Rand returns a random source. Streams of the same seed are independent of each other.
func Rand(seed, stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, stream)) }

// RandomBytes returns bytes that do not compress.
func RandomBytes(rng *rand.Rand, size int) []byte {
	value := make([]byte, size)
	for i := range value {
		value[i] = byte(rng.Uint32())
	}
	return slices.Clip(value)
}
