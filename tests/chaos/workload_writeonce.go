package chaos

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	oncePrefix = "once-"
	// Ballast keys are write-once keys that fill a cluster with data. No client watches them.
	ballastPrefix     = "ballast-"
	ballastValueBytes = 60 << 10
	// onceWriters is the number of clients that write write-once keys.
	onceWriters = 2
)

func isWrittenOnce(key string) bool {
	return strings.HasPrefix(key, oncePrefix) || strings.HasPrefix(key, ballastPrefix)
}

// writeOutcome says whether a write-once key must exist.
type writeOutcome uint8

const (
	acknowledged  writeOutcome = iota // the key must exist with its value
	indeterminate                     // the key may be missing, or exist with its value
	rejected                          // the key must not exist
)

// writeOnceKeys tracks the keys that are written exactly once. It is safe for concurrent use.
type writeOnceKeys struct {
	mu       sync.Mutex
	outcomes map[string]writeOutcome
	bytes    int // total size of the values that may exist
}

func (o *writeOnceKeys) size() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes
}

func (o *writeOnceKeys) snapshot() map[string]writeOutcome {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.outcomes)
}

// put writes the key's value and records the outcome. The error is nil only with harness.Done.
func (o *writeOnceKeys) put(to *harness.Client, key string) (harness.Outcome, error) {
	value := valueOf(key)
	_, outcome, err := to.Send(lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})

	o.mu.Lock()
	defer o.mu.Unlock()
	if outcome != harness.Failed {
		o.bytes += len(value)
	}
	switch outcome {
	case harness.Done:
		o.outcomes[key] = acknowledged
	case harness.Failed:
		o.outcomes[key] = rejected
	default:
		o.outcomes[key] = indeterminate
	}
	return outcome, err
}

// valueOf returns the only value that is ever written to a key. Most values are short. A few have up to 512 KiB,
// because nodes send large values over separate connections.
func valueOf(key string) string {
	h := fnv.New32a()
	h.Write([]byte(key))
	hash := h.Sum32()
	size := 1
	switch {
	case strings.HasPrefix(key, ballastPrefix):
		size = ballastValueBytes
	case hash%200 == 0:
		size = int(hash>>8) % (512 << 10)
	case hash%20 == 0:
		size = int(hash>>8) % (32 << 10)
	}
	text := "value of " + key + "\n"
	return strings.Repeat(text, size/len(text)+1)
}

// writeKeys writes one new key after another, each through a random node, until ctx is done.
func (w *workload) writeKeys(ctx context.Context, c *clients.Client) {
	name := c.Rand.Uint64()
	for n := 0; ctx.Err() == nil; n++ {
		key, outcome := fmt.Sprintf(oncePrefix+"%x-%05d", name, n), harness.Failed
		if w.smallValuesOnly && len(valueOf(key)) > 100 {
			continue
		}
		w.withRandomMember(c.Rand, func(_ context.Context, m *member) {
			stayedHealthy := m.trackHealth()
			var err error
			outcome, err = w.once.put(m.sharedClient, key)
			w.record(m, stayedHealthy(), outcome, err)
		})
		think(c.Rand, outcome)
	}
}

// preload writes count new write-once keys. Call it before the first fault.
func (w *workload) preload(count int) error {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprintf(oncePrefix+"loaded-%05d", i)
	}
	return w.putAll(keys)
}

// putAll writes write-once keys, round robin through the nodes. Call it before the first fault.
func (w *workload) putAll(keys []string) error {
	w.mu.Lock()
	members := slices.Clone(w.members)
	w.mu.Unlock()
	return harness.EachKey(keys, 8, func(i int, key string) error {
		_, err := w.once.put(members[i%len(members)].Client, key)
		return err
	})
}

// checkWriteOnce checks, in the listings and through every node, that every acknowledged key exists and that no
// rejected one does.
func (r *run) checkWriteOnce(listed map[string]string) {
	outcomes := r.workload.once.snapshot()
	var unlisted, phantom []string
	for key, outcome := range outcomes {
		if outcome == acknowledged {
			r.Once++
			if listed[key] == "" {
				unlisted = append(unlisted, key)
			}
		}
	}

	for key, node := range listed {
		outcome, written := outcomes[key]
		if isWrittenOnce(key) && (!written || outcome == rejected) {
			phantom = append(phantom, key+" by "+node)
		}
	}
	r.keysViolation("acknowledged and not listed", unlisted)
	r.keysViolation("listed but never written", phantom)

	r.readThroughAll(slices.Sorted(maps.Keys(outcomes)), func(_ int, m *member, key string) error {
		value, found, err := m.Get(key)
		switch {
		case err != nil:
			return err
		case found != (listed[key] != ""):
			return fmt.Errorf("%s (outcome %d): found %t, listed by %q", key, outcomes[key], found, listed[key])
		case found && value != valueOf(key):
			return fmt.Errorf("%s: got %d bytes, want the %d that were written", key, len(value), len(valueOf(key)))
		}
		return nil
	})
}
