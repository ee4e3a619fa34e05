package loadgen

import (
	"math"
	"math/rand/v2"
)

// YCSBSkew is the Zipf exponent of the Yahoo! Cloud Serving Benchmark.
const YCSBSkew = 0.99

// Zipf chooses numbers below n. The probability of number k is proportional to 1/(k+1)^skew, so skew 0 is uniform.
// The method is from Gray et al., "Quickly generating billion-record synthetic databases" (SIGMOD 1994). It is
// exact for the first two numbers, and approximates the others by a power law. A Zipf is immutable, so clients
// can share it.
type Zipf struct {
	n           int
	skew        float64
	sum, second float64 // the sum of 1/k^skew over all k, and over k = 1 and 2
	alpha, eta  float64
}

// NewZipf returns the distribution of n numbers with a skew from 0 to below 1.
func NewZipf(n int, skew float64) *Zipf {
	z := &Zipf{n: n, skew: skew}
	if skew == 0 {
		return z
	}

	// Approximate the tail of the sum by its integral. That is accurate to nine digits, and cheap for millions of keys.
	summed := min(n, 10_000)
	for k := range summed {
		z.sum += math.Pow(float64(k+1), -skew)
	}
	z.sum += (math.Pow(float64(n)+0.5, 1-skew) - math.Pow(float64(summed)+0.5, 1-skew)) / (1 - skew)

	z.second = 1 + math.Pow(2, -skew)
	z.alpha = 1 / (1 - skew)
	z.eta = (1 - math.Pow(2/float64(n), 1-skew)) / (1 - z.second/z.sum)
	return z
}

// Choose draws a number in [0, n) from the distribution.
func (z *Zipf) Choose(rng *rand.Rand) int {
	if z.skew == 0 {
		return rng.IntN(z.n)
	}
	u := rng.Float64()
	switch at := u * z.sum; {
	case at < 1:
		return 0
	case at < z.second:
		return 1
	}
	return min(int(float64(z.n)*math.Pow(z.eta*u-z.eta+1, z.alpha)), z.n-1)
}
