package kv

import (
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// hotKeys estimates which keys get the most requests, from a random sample. For nearly all requests it only draws
// a random number. The sampling rate adapts so that the ring buffer spans about hotWindow.
type hotKeys struct {
	mask atomic.Uint32 // a request is sampled if these bits of its random number are 0

	mu       sync.Mutex
	samples  [1024]hotSample // a ring buffer
	count    int             // of all samples so far
	lapStart time.Time       // when samples[0] was last written
}

type hotSample struct {
	key    string
	at     time.Time
	weight float64 // how many requests the sample stands for
}

const (
	// hotWindow is for how long a request counts.
	hotWindow = time.Minute
	// minHotSamples is how many samples make a key hot. Fewer may be chance.
	minHotSamples = 10
)

// record counts a request for a key.
func (h *hotKeys) record(key string) {
	if mask := h.mask.Load(); rand.Uint32()&mask == 0 && len(key) <= MaxKey {
		h.sample(key, mask, time.Now())
	}
}

func (h *hotKeys) sample(key string, mask uint32, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	i := h.count % len(h.samples)
	h.samples[i] = hotSample{strings.Clone(key), now, float64(mask) + 1}
	h.count++
	if i > 0 {
		return
	}

	switch lap := now.Sub(h.lapStart); {
	case lap < hotWindow/3:
		h.mask.Store(mask<<1 | 1)
	case lap > hotWindow:
		h.mask.Store(mask >> 1)
	}
	h.lapStart = now
}

// rates returns the requests per second of the hot keys.
func (h *hotKeys) rates(now time.Time) map[string]float64 {
	h.mu.Lock()
	defer h.mu.Unlock()

	since := now.Add(-hotWindow)
	last := h.samples[(h.count+len(h.samples)-1)%len(h.samples)].at
	oldest := h.samples[h.count%len(h.samples)].at
	if oldest.After(since) {
		since = oldest
	}

	if now.Sub(last) > hotWindow/6 { // the traffic has dropped so far that the next lap would take too long
		h.mask.Store(0)
	}

	counts := make(map[string]int)
	requests := make(map[string]float64)
	for _, s := range h.samples {
		if !s.at.Before(since) {
			counts[s.key]++
			requests[s.key] += s.weight
		}
	}

	seconds := max(now.Sub(since), time.Millisecond).Seconds()
	for key, count := range counts {
		requests[key] /= seconds
		if count < minHotSamples {
			delete(requests, key)
		}
	}
	return requests
}
