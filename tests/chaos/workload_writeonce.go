package chaos

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	oncePrefix = "once-"
	// Ballast is written once too, to give a cluster its size. No client watches it.
	ballastPrefix = "ballast-"
	ballastValue  = 60 << 10
	// onceWriters is how many clients write keys once.
	onceWriters = 2
)

func isWrittenOnce(key string) bool {
	return strings.HasPrefix(key, oncePrefix) || strings.HasPrefix(key, ballastPrefix)
}

// fate says whether a key that was written once must be there.
type fate uint8

const (
	acknowledged fate = iota // it must be there, with its value
	perhaps                  // it may be there, with its value
	never                    // the write surely failed: it must not be there
)

// once has the keys that were written once each. It is safe for concurrent use.
type once struct {
	mu    sync.Mutex
	fates map[string]fate
	bytes int // of the values that may be there
}

// size returns how many bytes of values may be there.
func (o *once) size() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes
}

// all returns what is known of each key.
func (o *once) all() map[string]fate {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.fates)
}

// put writes the key's value and notes what is known of it. The error is nil with harness.Done only.
func (o *once) put(to *harness.Client, key string) (harness.Outcome, error) {
	value := valueOf(key)
	_, verdict, err := to.Send(lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
	o.mu.Lock()
	defer o.mu.Unlock()
	if verdict != harness.Failed {
		o.bytes += len(value)
	}
	switch verdict {
	case harness.Done:
		o.fates[key] = acknowledged
	case harness.Failed:
		o.fates[key] = never
	default:
		o.fates[key] = perhaps
	}
	return verdict, err
}

// valueOf returns the only value that is ever written to a key. Most values are short. A few have up to half
// a megabyte, because nodes send large values on other connections.
func valueOf(key string) string {
	h := fnv.New32a()
	h.Write([]byte(key))
	dice := h.Sum32()
	size := 1
	switch {
	case strings.HasPrefix(key, ballastPrefix):
		size = ballastValue
	case dice%200 == 0:
		size = int(dice>>8) % (512 << 10)
	case dice%20 == 0:
		size = int(dice>>8) % (32 << 10)
	}
	text := "value of " + key + "\n"
	return strings.Repeat(text, size/len(text)+1)
}

// writeKeys writes one key after another, each through another node, until ctx ends.
func (t *traffic) writeKeys(ctx context.Context, c *clients.Client) {
	name := c.Rand.Uint64()
	for n := 0; ctx.Err() == nil; n++ {
		key, v := fmt.Sprintf(oncePrefix+"%x-%05d", name, n), harness.Failed
		if t.sparing && len(valueOf(key)) > 100 {
			continue
		}
		t.visit(c.Rand, func(_ context.Context, m *member) {
			unharmed := m.watch()
			var err error
			v, err = t.once.put(m.anybody, key)
			t.note(m, unharmed(), v, err)
		})
		rest(c.Rand, v)
	}
}

// load is putAll with so many keys.
func (t *traffic) load(count int) error {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprintf(oncePrefix+"loaded-%05d", i)
	}
	return t.putAll(keys)
}

// putAll writes keys once, through all nodes, before any of them has had a fault.
func (t *traffic) putAll(keys []string) error {
	t.mu.Lock()
	members := slices.Clone(t.members)
	t.mu.Unlock()
	return harness.EachKey(keys, 8, func(i int, key string) error {
		_, err := t.once.put(members[i%len(members)].Client, key)
		return err
	})
}

// judgeOnce checks, in the listings and through every node, that all acknowledged keys are there. Keys whose
// write certainly failed must not be there.
func (r *run) judgeOnce(listed map[string]string) {
	fates := r.traffic.once.all()
	var unlisted, invented []string
	for key, fate := range fates {
		if fate == acknowledged {
			r.Once++
			if listed[key] == "" {
				unlisted = append(unlisted, key)
			}
		}
	}
	for key, by := range listed {
		fate, written := fates[key]
		if isWrittenOnce(key) && (!written || fate == never) {
			invented = append(invented, key+" by "+by)
		}
	}
	r.noteKeys("acknowledged and not listed", unlisted)
	r.noteKeys("listed but never written", invented)
	r.readEverywhere(slices.Sorted(maps.Keys(fates)), func(_ int, m *member, key string) error {
		value, found, err := m.Get(key)
		switch {
		case err != nil:
			return err
		case found != (listed[key] != ""):
			return fmt.Errorf("%s (fate %d): found %t, listed by %q", key, fates[key], found, listed[key])
		case found && value != valueOf(key):
			return fmt.Errorf("%s: got %d bytes, want the %d that were written", key, len(value), len(valueOf(key)))
		}
		return nil
	})
}
