package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	hotPrefix  = "hot-"
	hotCounter = hotPrefix + "counter"
	// adders is how many clients add to the counter, each about a hundred times a second.
	adders = 2
	// skewedKeys is the number of keys that writeSkewed overwrites. The most popular key gets a fifth of the writes.
	skewedKeys = 500
)

// hotKeys checks the keys that are written throughout a run. Their histories would be too long for the linearizability
// checker, so they get simpler checks. It is safe for concurrent use.
type hotKeys struct {
	mu      sync.Mutex
	sums    map[int64]bool // returned by acknowledged adds
	maxSum  int64          // the maximum of sums
	unknown int64          // adds that may have taken effect
	badSums []string

	latest  map[string]string   // the last acknowledged value of each skewed key
	pending map[string][]string // values of writes that may still take effect
}

func newHotKeys() *hotKeys {
	return &hotKeys{sums: make(map[int64]bool), latest: make(map[string]string), pending: make(map[string][]string)}
}

// sum returns the highest sum that an add has returned.
func (h *hotKeys) sum() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.maxSum
}

// recordAdd records the outcome of an add to the hot counter. before is the highest sum acknowledged before the add was
// sent, so the add must return a higher one.
func (h *hotKeys) recordAdd(before int64, body string, outcome harness.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch outcome {
	case harness.Failed:
	case harness.Done:
		sum, err := strconv.ParseInt(body, 10, 64)
		if err != nil || sum <= before || h.sums[sum] {
			h.badSums = append(h.badSums, fmt.Sprintf("%q after %d", body, before))
		}
		h.sums[sum], h.maxSum = true, max(h.maxSum, sum)
	default:
		h.unknown++
	}
}

func (h *hotKeys) recordWrite(key, value string, outcome harness.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch outcome {
	case harness.Failed:
	case harness.Done:
		h.latest[key] = value
	default:
		h.pending[key] = append(h.pending[key], value)
	}
}

// check returns an error unless value is a possible final value of a hot key. "" means missing.
func (h *hotKeys) check(key, value string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if key == hotCounter {
		added := int64(len(h.sums))
		if sum, _ := strconv.ParseInt(value, 10, 64); sum < h.maxSum || sum > added+h.unknown {
			return fmt.Errorf("%s is %q after %d acknowledged adds up to %d, and %d of unknown outcome", key, value, added, h.maxSum, h.unknown)
		}
	} else if value != h.latest[key] && !slices.Contains(h.pending[key], value) {
		return fmt.Errorf("%s is %.20q, want %.20q", key, value, h.latest[key])
	}
	return nil
}

// addToCounter keeps adding 1 to the hot counter until ctx is done.
func (w *workload) addToCounter(ctx context.Context, c *clients.Client) {
	for ctx.Err() == nil {
		before := w.hot.sum()
		body, outcome := w.sendUnrecorded(c.Rand, lincheck.Input{Kind: lincheck.Add, Key: hotCounter, By: 1})
		w.hot.recordAdd(before, body, outcome)
	}
}

// writeSkewed overwrites keys with a Zipfian distribution until ctx is done. The check assumes a single writer.
func (w *workload) writeSkewed(ctx context.Context, c *clients.Client) {
	ranks := rand.NewZipf(c.Rand, 1.1, 1, skewedKeys-1)
	for n := 0; ctx.Err() == nil; n++ {
		key, value := skewedKey(int(ranks.Uint64())), strings.Repeat(fmt.Sprintf("write %d\n", n), 20)
		_, outcome := w.sendUnrecorded(c.Rand, lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
		w.hot.recordWrite(key, value, outcome)
	}
}

func skewedKey(rank int) string { return fmt.Sprintf("%s%03d", hotPrefix, rank) }

// checkHotKeys checks the sums that the adds returned, and reads the hot keys through every node.
func (r *run) checkHotKeys() {
	h := r.workload.hot
	r.keysViolation("adds that returned a duplicate or too low a sum", h.badSums)
	keys := []string{hotCounter}
	for rank := range skewedKeys {
		keys = append(keys, skewedKey(rank))
	}
	r.readThroughAll(keys, func(_ int, m *member, key string) error {
		value, _, err := m.Get(key)
		if err != nil {
			return err
		}
		return h.check(key, value)
	})
	r.log("the hot counter had %d acknowledged adds, and %d of unknown outcome", len(h.sums), h.unknown)
}
