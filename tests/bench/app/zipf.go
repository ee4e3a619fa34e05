package app

import (
	"math"
	"math/rand/v2"
	"slices"
)

// zipfSkew is the exponent that YCSB uses. rand.Zipf supports only exponents above 1.
const zipfSkew = 0.99

// newZipf returns a function that chooses numbers below n with a Zipfian distribution. It scatters the popular numbers
// over the range, so that hot keys do not share a few pages in an ordered store.
func newZipf(n int) func() int {
	ranks := rand.New(rand.NewPCG(0, 0)).Perm(n)
	cumulative := make([]float64, n)
	total := 0.0
	for i, rank := range ranks {
		total += math.Pow(float64(rank+1), -zipfSkew)
		cumulative[i] = total
	}

	return func() int {
		i, _ := slices.BinarySearch(cumulative, total*rand.Float64())
		return i
	}
}
