package kv

import (
	"maps"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// sampler estimates which keys or clients have the most operations, from a random sample of fixed size. For nearly
// all operations it only draws a random number. The sampling rate adapts so that the sample spans about sampleWindow.
//
// A rate is an exponential moving average, like a load average. The status adds up the rates of all nodes and ranks them,
// so each node must weigh an operation by its age alone, and not by what other traffic that node has had.
type sampler[K comparable] struct {
	mask atomic.Uint32 // an operation is sampled if these bits of its random number are 0

	mu       sync.Mutex
	samples  [1024]sample[K] // a ring buffer
	count    int             // total number of samples taken
	lapStart time.Time       // when samples[0] was last written
	total    sample[K]       // stands for all samples, also overwritten ones, as of the latest
}

type sample[K comparable] struct {
	of     K
	at     time.Time
	weight float64 // how many operations the sample stands for
}

// rate returns the sample's contribution to a rate, in operations per second.
func (s *sample[K]) rate(now time.Time) float64 {
	return s.decayed(now) / rateDecay.Seconds()
}

func (s *sample[K]) decayed(now time.Time) float64 {
	return s.weight * math.Exp(-now.Sub(s.at).Seconds()/rateDecay.Seconds())
}

const (
	// sampleWindow is how long a sample counts.
	sampleWindow = time.Minute
	// rateDecay is the time constant of the moving average. A new load shows 63 % of its rate after this time.
	rateDecay = 10 * time.Second
	// minHotSamples is how many samples make a key hot. Fewer may be chance.
	minHotSamples = 10
)

type keySampler struct{ sampler[string] }

// record counts an operation on a key.
func (s *keySampler) record(key string) {
	if len(key) <= MaxKey {
		s.offer(func() string { return strings.Clone(key) })
	}
}

// offer counts an operation. It calls subject only if the operation is sampled.
func (s *sampler[K]) offer(subject func() K) {
	mask := s.mask.Load()
	if rand.Uint32()&mask == 0 {
		s.add(subject(), mask, time.Now())
	}
}

func (s *sampler[K]) add(subject K, mask uint32, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	i := s.count % len(s.samples)
	s.samples[i] = sample[K]{subject, now, float64(mask) + 1}
	s.count++
	s.total = sample[K]{at: now, weight: s.total.decayed(now) + s.samples[i].weight}

	lap := now.Sub(s.lapStart)
	if lap > 2*sampleWindow { // traffic has dropped, and at the current sampling rate the ring could take hours to fill
		mask = 0
		s.mask.Store(0)
	}
	if i > 0 {
		return
	}

	switch {
	case lap < sampleWindow/3:
		s.mask.Store(mask<<1 | 1)
	case lap > sampleWindow:
		s.mask.Store(mask >> 1)
	}
	s.lapStart = now
}

// rates returns the estimated operations per second for each subject with at least minSamples recent samples.
func (s *sampler[K]) rates(now time.Time, minSamples int) map[K]float64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	last := s.samples[(s.count+len(s.samples)-1)%len(s.samples)].at
	if now.Sub(last) > sampleWindow/6 { // traffic has dropped, so sample every operation again
		s.mask.Store(0)
	}

	counts := make(map[K]int)
	rates := make(map[K]float64)
	standIn := s.standInFactor(now)
	for i := range s.samples {
		one := s.nthOldest(i)
		if now.Sub(one.at) > sampleWindow {
			continue
		}
		counts[one.of]++
		rates[one.of] += one.rate(now)
		if i < len(s.samples)/2 {
			rates[one.of] += standIn * one.rate(now)
		}
	}

	maps.DeleteFunc(rates, func(subject K, _ float64) bool { return counts[subject] < minSamples })
	return rates
}

func (s *sampler[K]) nthOldest(n int) *sample[K] {
	return &s.samples[(s.count+n)%len(s.samples)]
}

// standInFactor returns the rate of the overwritten samples, as a multiple of the rate of the ring's older half.
//
// A rising load overwrites samples that still have weight. The older half is closest to them in time, so it stands in for
// them. It does so at most as if its own load had always run, or a light load would inherit the rate of an earlier heavy one.
func (s *sampler[K]) standInFactor(now time.Time) float64 {
	half := len(s.samples) / 2
	overwritten, older := s.total.rate(now), 0.0
	for i := range s.samples {
		rate := s.nthOldest(i).rate(now)
		overwritten -= rate
		if i < half {
			older += rate
		}
	}
	if overwritten <= 0 || older == 0 {
		return 0
	}

	span := s.nthOldest(half).at.Sub(s.nthOldest(0).at).Abs()
	return min(overwritten/older, 1/math.Expm1(span.Seconds()/rateDecay.Seconds()))
}
