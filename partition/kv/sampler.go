package kv

import (
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// sampler estimates which keys or clients have the most operations, from a random sample of fixed size. For nearly
// all operations it only draws a random number. The sampling rate adapts so that the sample spans about sampleWindow.
type sampler[K comparable] struct {
	mask atomic.Uint32 // an operation is sampled if these bits of its random number are 0

	mu       sync.Mutex
	samples  [1024]sample[K] // a ring buffer
	count    int             // total number of samples taken
	lapStart time.Time       // when samples[0] was last written
}

type sample[K comparable] struct {
	of     K
	at     time.Time
	weight float64 // how many operations the sample stands for
}

const (
	// sampleWindow is the period over which rates are estimated.
	sampleWindow = time.Minute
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

	// Measure from the oldest sample in the window, so that traffic that has just started is not underestimated.
	span := time.Second
	counts := make(map[K]int)
	rates := make(map[K]float64)
	for _, one := range s.samples {
		age := now.Sub(one.at)
		if age <= sampleWindow {
			span = max(span, age)
			counts[one.of]++
			rates[one.of] += one.weight
		}
	}

	for subject, count := range counts {
		rates[subject] /= span.Seconds()
		if count < minSamples {
			delete(rates, subject)
		}
	}
	return rates
}
