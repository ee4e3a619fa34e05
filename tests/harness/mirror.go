package harness

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"
)

// watchIdleTimeout is how long a watch may be idle. A node sends a line at least every 15 seconds.
const watchIdleTimeout = 25 * time.Second

// Mirror is a client-side cache of all keys with a prefix, maintained by watches alone, as docs/guides/watch.md
// describes. One goroutine calls Follow; others may inspect the mirror meanwhile.
type Mirror struct {
	// AllowOlderVersions turns off the check that versions only rise, because a joining node may bring older
	// versions of deleted keys. Set it before Follow.
	AllowOlderVersions bool

	prefix string
	since  string // the resume token for the next watch

	mu         sync.Mutex // guards the following
	keys       map[string]mirrorEntry
	events     int
	changes    int // number of put and delete events
	resets     int
	violations []string
}

type mirrorEntry struct {
	Record
	partition int
	stale     bool // not sent again since the last reset; removed at the next "synced"
	deleted   bool // if set, ETag belongs to the deleted value
}

func NewMirror(prefix string) *Mirror {
	return &Mirror{prefix: prefix, keys: make(map[string]mirrorEntry)}
}

// Follow watches through the client's node until the watch breaks or ctx is done, and returns the reason. The next
// call resumes from there, at any node of the cluster.
func (m *Mirror) Follow(ctx context.Context, from *Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(watchIdleTimeout, cancel)
	defer timer.Stop()

	m.clearStale()
	path := "/db?watch&prefix=" + url.QueryEscape(m.prefix)
	if m.since != "" {
		path += "&since=" + m.since
	}

	resp, err := from.roundTrip(ctx, "GET", path, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}

	lines := bufio.NewReader(resp.Body)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return err
		}
		timer.Reset(watchIdleTimeout)

		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			return err
		}
		if e.Event == "" {
			return fmt.Errorf("the watch has ended: %s", line)
		}
		m.apply(&e)
	}
}

// clearStale unmarks the keys that a "reset" event marked as stale, in case the watch broke before the matching
// "synced" event. The next watch sends the changes since the last resume token, or starts its own reset.
func (m *Mirror) clearStale() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, entry := range m.keys {
		entry.stale = false
		m.keys[key] = entry
	}
}

// event is one line of a watch.
type event struct {
	Record
	Event     string
	Partition *int // nil for all partitions
	ID        string
}

func (m *Mirror) apply(e *event) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.events++
	before := m.keys[e.Key]
	switch e.Event {
	case "put":
		m.changes++
		if !before.stale && parseVersion(e.ETag) < parseVersion(before.ETag) && !m.AllowOlderVersions {
			m.violations = append(m.violations, fmt.Sprintf("%s: received version %s after %s", e.Key, e.ETag, before.ETag))
		}
		m.keys[e.Key] = mirrorEntry{Record: e.Record, partition: *e.Partition}
	case "delete":
		m.changes++
		m.keys[e.Key] = mirrorEntry{Key: e.Key, ETag: before.ETag, partition: *e.Partition, deleted: true}
	case "reset":
		m.resets++
		for key, entry := range m.keys {
			if e.Partition == nil || *e.Partition == entry.partition {
				entry.stale = true
				m.keys[key] = entry
			}
		}
	case "synced":
		m.since = e.ID
		maps.DeleteFunc(m.keys, func(_ string, entry mirrorEntry) bool { return entry.stale })
	}
}

func parseVersion(etag string) uint64 {
	n, _ := strconv.ParseUint(etag, 10, 64) // "" gives 0, which is below every version
	return n
}

// Received returns the number of events, how many of them were resets, and the events that came out of order.
func (m *Mirror) Received() (events, resets int, violations []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.events, m.resets, m.violations
}

// Changes returns the number of puts and deletes that the mirror has received.
func (m *Mirror) Changes() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changes
}

// CheckContains returns an error unless the mirror has all these keys.
func (m *Mirror) CheckContains(keys []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range keys {
		if entry, ok := m.keys[key]; !ok || entry.deleted {
			return fmt.Errorf("the mirror lacks %s", key)
		}
	}
	return nil
}

// Compare returns an error if the mirror differs from the node's listing.
func (m *Mirror) Compare(n *Client) error {
	listed, err := n.List(m.prefix)
	if err != nil {
		return err
	}
	table := make(map[string]Record)
	for _, r := range listed {
		table[r.Key] = r
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for key, entry := range m.keys {
		if want, ok := table[key]; ok == entry.deleted || (ok && entry.Record != want) {
			return fmt.Errorf("the mirror has %+v, the listing %+v", entry, want)
		}
		delete(table, key)
	}
	for _, missing := range table {
		return fmt.Errorf("the mirror lacks %+v", missing)
	}
	return nil
}
