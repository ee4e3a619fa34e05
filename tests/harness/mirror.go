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

// silence is how long a feed may say nothing. A node tells something every 15 seconds.
const silence = 25 * time.Second

// Mirror is a copy of all keys with a prefix, which is kept by feeds alone: by the rules in docs/guides/watch.md. One
// goroutine follows the feeds; others may look at the copy meanwhile.
type Mirror struct {
	// Brought: nodes that join may bring older versions of keys that were deleted, so any order is right. Set
	// it before Follow.
	Brought bool

	prefix string
	since  string // where the next feed can go on

	mu     sync.Mutex // guards the following
	keys   map[string]copied
	told   int
	resets int
	wrong  []string
}

type copied struct {
	Record
	partition int
	marked    bool // there was a reset since
	deleted   bool // the key has no value; ETag names the last one
}

// NewMirror returns a copy that has no keys yet.
func NewMirror(prefix string) *Mirror { return &Mirror{prefix: prefix, keys: make(map[string]copied)} }

// Follow follows a feed of the client's node until it breaks, or ctx ends, and returns why. The next call
// goes on from there, with any node of the cluster.
func (c *Mirror) Follow(ctx context.Context, from *Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(silence, cancel)
	defer timer.Stop()
	c.unmark()
	path := "/db?watch&prefix=" + url.QueryEscape(c.prefix)
	if c.since != "" {
		path += "&since=" + c.since
	}
	resp, err := from.begin(ctx, "GET", path, nil, nil)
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
		timer.Reset(silence)
		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			return err
		}
		if e.Event == "" {
			return fmt.Errorf("the feed has ended: %s", line)
		}
		c.take(&e)
	}
}

// unmark takes back the marks of a reset after which the feed broke. The next feed sends what has changed
// since the last id, or has a reset of its own.
func (c *Mirror) unmark() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, one := range c.keys {
		one.marked = false
		c.keys[key] = one
	}
}

// event is one line of a feed.
type event struct {
	Record
	Event     string
	Partition *int // nil: all
	ID        string
}

func (c *Mirror) take(e *event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.told++
	before := c.keys[e.Key]
	switch e.Event {
	case "put":
		if !before.marked && version(e.ETag) < version(before.ETag) && !c.Brought {
			c.wrong = append(c.wrong, fmt.Sprintf("%s: told of version %s after %s", e.Key, e.ETag, before.ETag))
		}
		c.keys[e.Key] = copied{Record: e.Record, partition: *e.Partition}
	case "delete":
		c.keys[e.Key] = copied{Record: Record{Key: e.Key, ETag: before.ETag}, partition: *e.Partition, deleted: true}
	case "reset":
		c.resets++
		for key, one := range c.keys {
			if e.Partition == nil || *e.Partition == one.partition {
				one.marked = true
				c.keys[key] = one
			}
		}
	case "synced":
		c.since = e.ID
		maps.DeleteFunc(c.keys, func(_ string, one copied) bool { return one.marked })
	}
}

func version(etag string) uint64 {
	n, _ := strconv.ParseUint(etag, 10, 64) // "": none, which is below all
	return n
}

// Received returns how many events there were, how many of them were resets, and what was told in a wrong order.
func (c *Mirror) Received() (events, resets int, wrong []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.told, c.resets, c.wrong
}

// CheckContains returns an error if the copy does not have all of these keys.
func (c *Mirror) CheckContains(keys []string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		if one, there := c.keys[key]; !there || one.deleted {
			return fmt.Errorf("the copy lacks %s", key)
		}
	}
	return nil
}

// Compare returns how the copy differs from what a node lists.
func (c *Mirror) Compare(n *Client) error {
	listed, err := n.List(c.prefix)
	if err != nil {
		return err
	}
	table := make(map[string]Record)
	for _, r := range listed {
		table[r.Key] = r
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, one := range c.keys {
		if want, there := table[key]; there == one.deleted || there && one.Record != want {
			return fmt.Errorf("the copy has %+v, the table %+v", one, want)
		}
		delete(table, key)
	}
	for _, missing := range table {
		return fmt.Errorf("the copy lacks %+v", missing)
	}
	return nil
}
