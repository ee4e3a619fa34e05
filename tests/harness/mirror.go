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

// watchIdleTimeout is how long a feed may say nothing. A node tells something every 15 seconds.
const watchIdleTimeout = 25 * time.Second

// Mirror is a copy of all keys with a prefix, which is kept by feeds alone: by the rules in docs/guides/watch.md. One
// goroutine follows the feeds; others may look at the copy meanwhile.
type Mirror struct {
	// Brought: nodes that join may bring older versions of keys that were deleted, so any order is right. Set
	// it before Follow.
	Brought bool

	prefix string
	since  string // where the next feed can go on

	mu         sync.Mutex // guards the following
	keys       map[string]mirrorEntry
	events     int
	resets     int
	violations []string
}

type mirrorEntry struct {
	Record
	partition int
	stale     bool // there was a reset since
	deleted   bool // the key has no value; ETag names the last one
}

// NewMirror returns a copy that has no keys yet.
func NewMirror(prefix string) *Mirror {
	return &Mirror{prefix: prefix, keys: make(map[string]mirrorEntry)}
}

// Follow follows a feed of the client's node until it breaks, or ctx ends, and returns why. The next call
// goes on from there, with any node of the cluster.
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
			return fmt.Errorf("the feed has ended: %s", line)
		}
		m.apply(&e)
	}
}

// clearStale takes back the marks of a reset after which the feed broke. The next feed sends what has changed
// since the last id, or has a reset of its own.
func (m *Mirror) clearStale() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, entry := range m.keys {
		entry.stale = false
		m.keys[key] = entry
	}
}

// event is one line of a feed.
type event struct {
	Record
	Event     string
	Partition *int // nil: all
	ID        string
}

func (m *Mirror) apply(e *event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events++
	before := m.keys[e.Key]
	switch e.Event {
	case "put":
		if !before.stale && parseVersion(e.ETag) < parseVersion(before.ETag) && !m.Brought {
			m.violations = append(m.violations, fmt.Sprintf("%s: told of version %s after %s", e.Key, e.ETag, before.ETag))
		}
		m.keys[e.Key] = mirrorEntry{Record: e.Record, partition: *e.Partition}
	case "delete":
		m.keys[e.Key] = mirrorEntry{Record: Record{Key: e.Key, ETag: before.ETag}, partition: *e.Partition, deleted: true}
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
	n, _ := strconv.ParseUint(etag, 10, 64) // "": none, which is below all
	return n
}

// Received returns how many events there were, how many of them were resets, and what was told in a wrong order.
func (m *Mirror) Received() (events, resets int, violations []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.events, m.resets, m.violations
}

// CheckContains returns an error if the copy does not have all of these keys.
func (m *Mirror) CheckContains(keys []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range keys {
		if entry, ok := m.keys[key]; !ok || entry.deleted {
			return fmt.Errorf("the copy lacks %s", key)
		}
	}
	return nil
}

// Compare returns how the copy differs from what a node lists.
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
		if want, ok := table[key]; ok == entry.deleted || ok && entry.Record != want {
			return fmt.Errorf("the copy has %+v, the table %+v", entry, want)
		}
		delete(table, key)
	}
	for _, missing := range table {
		return fmt.Errorf("the copy lacks %+v", missing)
	}
	return nil
}
