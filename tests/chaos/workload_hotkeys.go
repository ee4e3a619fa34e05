package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	hotPrefix  = "hot-"
	hotCounter = hotPrefix + "counter"
	// adders is how many clients add to the counter, each about a hundred times a second.
	adders = 2
	// skewedKeys is how many keys one more client overwrites. The most popular one gets a fifth of the writes.
	skewedKeys = 500
)

// hot has the keys that are written from the start of a run to its end. Their histories would be too long for
// the check of registers, so they have simpler checks of their own. It is safe for concurrent use.
type hot struct {
	mu      sync.Mutex
	sums    map[int64]bool // that adds were answered with
	highest int64          // of sums
	unknown int64          // adds that may have taken effect
	wrong   []string

	latest map[string]string   // the last acknowledged value of each skewed key
	late   map[string][]string // values of writes that may still take effect
}

func newHot() *hot {
	return &hot{sums: make(map[int64]bool), latest: make(map[string]string), late: make(map[string][]string)}
}

// sum returns the highest sum that an add was answered with.
func (h *hot) sum() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.highest
}

// noteAdd notes the outcome of an add. before is what sum returned before it was sent.
func (h *hot) noteAdd(before int64, answer string, v harness.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch v {
	case harness.Failed:
	case harness.Done:
		sum, err := strconv.ParseInt(answer, 10, 64)
		if err != nil || sum <= before || h.sums[sum] {
			h.wrong = append(h.wrong, fmt.Sprintf("%q after %d", answer, before))
		}
		h.sums[sum], h.highest = true, max(h.highest, sum)
	default:
		h.unknown++
	}
}

// noteWrite notes the outcome of a write to a skewed key.
func (h *hot) noteWrite(key, value string, v harness.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch v {
	case harness.Failed:
	case harness.Done:
		h.latest[key] = value
	default:
		h.late[key] = append(h.late[key], value)
	}
}

// check returns an error if a hot key cannot have this value after the last write; "" stands for none.
func (h *hot) check(key, value string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if key == hotCounter {
		added := int64(len(h.sums))
		if sum, _ := strconv.ParseInt(value, 10, 64); sum < h.highest || sum > added+h.unknown {
			return fmt.Errorf("%s is %q after %d acknowledged adds up to %d, and %d of unknown outcome", key, value, added, h.highest, h.unknown)
		}
	} else if value != h.latest[key] && !slices.Contains(h.late[key], value) {
		return fmt.Errorf("%s is %.20q, want %.20q", key, value, h.latest[key])
	}
	return nil
}

// askHot sends a request through a random node, and pauses.
func (t *traffic) askHot(rng *rand.Rand, in lincheck.Input) (answer string, v harness.Outcome) {
	v = harness.Failed
	t.visit(rng, func(_ context.Context, m *member) {
		unharmed := m.watch()
		reply, verdict, err := m.anybody.Send(in)
		answer, v = reply.Value, verdict
		t.note(m, unharmed(), v, err)
	})
	rest(rng, v)
	return answer, v
}

// addToCounter adds 1 to the hot counter again and again, until ctx ends.
func (t *traffic) addToCounter(ctx context.Context, c *clients.Client) {
	for ctx.Err() == nil {
		before := t.hot.sum()
		answer, v := t.askHot(c.Rand, lincheck.Input{Kind: lincheck.Add, Key: hotCounter, By: 1})
		t.hot.noteAdd(before, answer, v)
	}
}

// writeSkewed overwrites keys with a Zipfian distribution until ctx ends. Only one client may do so.
func (t *traffic) writeSkewed(ctx context.Context, c *clients.Client) {
	ranks := rand.NewZipf(c.Rand, 1.1, 1, skewedKeys-1)
	for n := 0; ctx.Err() == nil; n++ {
		key, value := skewedKey(int(ranks.Uint64())), strings.Repeat(fmt.Sprintf("write %d\n", n), 20)
		_, v := t.askHot(c.Rand, lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
		t.hot.noteWrite(key, value, v)
	}
}

func skewedKey(rank int) string { return fmt.Sprintf("%s%03d", hotPrefix, rank) }

// judgeHot checks the sums that adds were answered with, and reads the hot keys through every node.
func (r *run) judgeHot() {
	h := r.traffic.hot
	r.noteKeys("adds with a sum that was given twice, or is too low", h.wrong)
	keys := []string{hotCounter}
	for rank := range skewedKeys {
		keys = append(keys, skewedKey(rank))
	}
	r.readEverywhere(keys, func(_ int, m *member, key string) error {
		value, _, err := m.Get(key)
		if err != nil {
			return err
		}
		return h.check(key, value)
	})
	r.log("the hot counter had %d acknowledged adds, and %d of unknown outcome", len(h.sums), h.unknown)
}
