package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// endOfTime is a checkpoint that covers all writes.
const endOfTime = partition.Timestamp(math.MaxUint64)

// watchedKey records the responses received by a key's only writer. The key is not reused after a delete or a write
// with an unknown outcome, so its versions order its states.
type watchedKey struct {
	values     map[partition.Timestamp]string // acknowledged values, by version
	inDoubt    string                         // value of the last put while it is unacknowledged
	deleteSent time.Duration                  // when the delete was sent; 0 if it was not
	deletedBy  partition.Timestamp            // upper bound on the acknowledged delete's timestamp; 0 if there is none
	// resolvedBy is set only for a put in a transaction. Such a put has the version of its intent (provisional write),
	// but its event is required only at checkpoints from resolvedBy on.
	resolvedBy partition.Timestamp
}

// replay applies a watcher's events to a cache, and compares the cache with the model at each checkpoint and at the
// end.
func replay(log *watchLog, model map[string]*watchedKey, partitions int, end time.Duration) (checkpoints int, _ error) {
	cache := &watchCache{
		model: model, prefix: log.prefix, partitions: partitions,
		versions: make(map[string]partition.Timestamp), isStale: make(map[string]bool),
	}
	for _, e := range log.events {
		if err := cache.apply(e); err != nil {
			return 0, fmt.Errorf("at %v: %w", e.at, err)
		}
		if e.Kind == record.EventSynced {
			checkpoints++
		}
	}

	// A checkpoint that never advanced would pass every comparison.
	if first := cache.firstVersion(); cache.checkpoint < first {
		return 0, fmt.Errorf("the last of %d checkpoints is %d, want one that covers the first write at %d", checkpoints, cache.checkpoint, first)
	}
	if err := cache.compare(endOfTime, end); err != nil {
		return 0, fmt.Errorf("in the end: %w", err)
	}
	return checkpoints, nil
}

// watchCache is the cache that an application would build from watch events.
type watchCache struct {
	model      map[string]*watchedKey
	prefix     string
	partitions int

	versions   map[string]partition.Timestamp // endOfTime for a deleted key, because no put may follow
	isStale    map[string]bool                // keys not yet resent after a reset
	checkpoint partition.Timestamp            // latest checkpoint received
}

func (c *watchCache) apply(e watchEvent) error {
	switch e.Kind {
	case record.EventPut:
		return c.put(e.Key, partition.Timestamp(e.Version), string(e.Value))
	case record.EventDelete:
		return c.remove(e.Key, e.at)
	case record.EventReset:
		for key := range c.versions {
			if e.Partition < 0 || partition.Of([]byte(key), c.partitions) == partition.ID(e.Partition) {
				c.isStale[key] = true
			}
		}
	case record.EventSynced:
		return c.sync(e.ID, e.at)
	}
	return nil
}

func (c *watchCache) put(key string, version partition.Timestamp, value string) error {
	k := c.model[key]
	if k == nil || !strings.HasPrefix(key, c.prefix) {
		return fmt.Errorf("got %s, which nobody has written under %s", key, c.prefix)
	}
	if want := cmp.Or(k.values[version], k.inDoubt); value != want {
		return fmt.Errorf("version %d of %s is %.30q, want %.30q", version, key, value, want)
	}
	if version < c.versions[key] {
		return fmt.Errorf("got version %d of %s after %s", version, key, describeVersion(c.versions[key]))
	}

	c.versions[key] = version
	delete(c.isStale, key)
	return nil
}

func (c *watchCache) remove(key string, at time.Duration) error {
	k := c.model[key]
	if k == nil || !strings.HasPrefix(key, c.prefix) || k.deleteSent == 0 || at < k.deleteSent {
		return fmt.Errorf("has lost %s, which nobody had deleted under %s", key, c.prefix)
	}
	c.versions[key] = endOfTime
	delete(c.isStale, key)
	return nil
}

func (c *watchCache) sync(id string, at time.Duration) error {
	checkpoint, err := partition.ParseCheckpoint(id)
	if err != nil {
		return err
	}
	for key := range c.isStale {
		if err := c.remove(key, at); err != nil {
			return fmt.Errorf("after a reset: %w", err)
		}
	}

	c.checkpoint = checkpoint.Timestamp
	return c.compare(checkpoint.Timestamp, at)
}

// firstVersion returns the lowest acknowledged version under the prefix, or 1 if there is none.
func (c *watchCache) firstVersion() partition.Timestamp {
	var versions []partition.Timestamp
	for key, k := range c.model {
		if strings.HasPrefix(key, c.prefix) {
			versions = slices.AppendSeq(versions, maps.Keys(k.values))
		}
	}
	if len(versions) == 0 {
		return 1
	}
	return slices.Min(versions)
}

// compare checks that the cache has each acknowledged change up to a timestamp, or a later state.
func (c *watchCache) compare(upTo partition.Timestamp, at time.Duration) error {
	for key, k := range c.model {
		got := c.versions[key]
		mayHaveComeAndGone := got == 0 && k.deleteSent != 0 && k.deleteSent <= at
		if !strings.HasPrefix(key, c.prefix) || mayHaveComeAndGone {
			continue
		}

		var want partition.Timestamp
		for version := range k.values {
			if max(version, k.resolvedBy) <= upTo {
				want = max(want, version)
			}
		}
		if k.deletedBy != 0 && k.deletedBy <= upTo {
			want = endOfTime
		}
		if got < want {
			return fmt.Errorf("up to %d, %s has %s, want %s", upTo, key, describeVersion(got), describeVersion(want))
		}
	}
	return nil
}

func describeVersion(version partition.Timestamp) string {
	switch version {
	case 0:
		return "no event"
	case endOfTime:
		return "its delete"
	}
	return fmt.Sprint("version ", uint64(version))
}

func TestWatchModelDetectsViolations(t *testing.T) {
	put := func(key string, version uint64, value string) record.Event {
		e := record.Event{Kind: record.EventPut}
		e.Key, e.Version, e.Value = key, version, []byte(value)
		return e
	}
	remove := func(key string) record.Event {
		e := record.Event{Kind: record.EventDelete}
		e.Key = key
		return e
	}
	synced := func(upTo partition.Timestamp) record.Event {
		return record.Event{Kind: record.EventSynced, ID: partition.Checkpoint{Cluster: 1, Timestamp: upTo}.String()}
	}
	reset := record.Event{Kind: record.EventReset, Partition: -1}

	model := map[string]*watchedKey{
		"a/kept":    {values: map[partition.Timestamp]string{10: "old", 20: "new"}, inDoubt: "perhaps"},
		"a/deleted": {values: map[partition.Timestamp]string{11: "v"}, deleteSent: time.Second, deletedBy: 30},
		"b/deleted": {values: map[partition.Timestamp]string{12: "v"}, deleteSent: time.Second, deletedBy: 30},
	}
	latest, doomed := put("a/kept", 20, "new"), put("a/deleted", 11, "v")

	for name, tt := range map[string]struct {
		events  []record.Event
		isWrong bool
	}{
		"all changes":                     {[]record.Event{doomed, latest, remove("a/deleted"), synced(40)}, false},
		"a reset drops a deleted key":     {[]record.Event{doomed, reset, latest, synced(40)}, false},
		"the write in doubt":              {[]record.Event{put("a/kept", 25, "perhaps"), synced(40)}, false},
		"a checkpoint before a change":    {[]record.Event{put("a/kept", 10, "old"), synced(19), latest, synced(40)}, false},
		"a checkpoint passes a put":       {[]record.Event{put("a/kept", 10, "old"), synced(20), latest, synced(40)}, true},
		"a checkpoint passes a delete":    {[]record.Event{doomed, latest, synced(30), remove("a/deleted")}, true},
		"the checkpoint does not advance": {[]record.Event{latest, synced(9)}, true},
		"a change is missing in the end":  {[]record.Event{put("a/kept", 10, "old"), synced(19)}, true},
		"an older version follows":        {[]record.Event{latest, put("a/kept", 10, "old"), latest, synced(40)}, true},
		"a wrong value":                   {[]record.Event{put("a/kept", 20, "old"), synced(40)}, true},
		"a version that nobody wrote":     {[]record.Event{put("a/kept", 25, "new"), synced(40)}, true},
		"a delete that nobody sent":       {[]record.Event{latest, remove("a/kept"), synced(40)}, true},
		"a reset drops a key that exists": {[]record.Event{latest, reset, synced(40)}, true},
		"a put outside of the prefix":     {[]record.Event{latest, put("b/deleted", 12, "v"), synced(40)}, true},
		"a delete outside of the prefix":  {[]record.Event{latest, remove("b/deleted"), synced(40)}, true},
	} {
		log := &watchLog{prefix: "a/"}
		for _, e := range tt.events {
			log.events = append(log.events, watchEvent{e, time.Minute})
		}

		if _, err := replay(log, model, 16, time.Hour); (err != nil) != tt.isWrong {
			t.Errorf("%s: got %v, want a violation: %v", name, err, tt.isWrong)
		}
	}
}

func TestWatchCheckerReportsMissingEventOfResolvedTransaction(t *testing.T) {
	model := map[string]*watchedKey{"k": {values: map[partition.Timestamp]string{10: "v"}, resolvedBy: 30}}
	cache := &watchCache{model: model}

	for checkpoint, isDue := range map[partition.Timestamp]bool{29: false, 30: true} {
		if err := cache.compare(checkpoint, time.Minute); (err != nil) != isDue {
			t.Errorf("without an event at checkpoint %d: got %v, want a violation: %v", checkpoint, err, isDue)
		}
	}
}
