// Package merge is a k-way merge of sorted key streams into one page of a listing. It runs at two levels: a
// primary merges its partitions, and the node that serves the client merges the responses of the primaries.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It does not know where keys come from.
package merge

import (
	"bytes"
	"cmp"
	"container/heap"
	"slices"

	"pipelinedht/partition"
)

// Page merges streams into one page, in the listing's order. All streams must start at its Cursor.
//
// When a stream runs out of buffered items, no key beyond its After can be emitted until refill has read more
// into it. If refill fails or is nil, the page ends there. So a page has no gaps, and a single key, Page.Next,
// is the cursor for all partitions.
//
// readValue, if not nil, fetches a value that a stream left out. It returns false if the key has been deleted
// since, and the item is then dropped.
func Page(
	listing *partition.Listing, streams []*Stream, refill func(*Stream) error, readValue func(*partition.Listed) (found bool),
) partition.Page {
	m := merger{listing: listing, streams: streams, refill: refill, readValue: readValue}
	return m.page()
}

// merger is a min-heap of streams, ordered by position.
type merger struct {
	listing    *partition.Listing
	streams    []*Stream
	skipPrefix []byte // the last common prefix emitted; further keys under it are skipped
	refill     func(*Stream) error
	readValue  func(*partition.Listed) (found bool)
}

// Stream is one sorted input of a merge: a partition, a primary's index, or a primary's whole response.
type Stream struct {
	Items []partition.Listed // read, but not yet merged
	After []byte             // the source has been read up to this key, which may be another stream's
	Done  bool               // nothing follows Items

	// Only for a partition at its primary:
	Partition partition.ID
	ReadAhead int // how many keys the next refill reads
}

// position is the earliest key that the stream can still yield.
func (s *Stream) position() []byte {
	if len(s.Items) > 0 {
		return s.Items[0].Key
	}
	return s.After
}

// startsWithFolderOf reports whether the stream's next item is the common prefix of a key.
func (s *Stream) startsWithFolderOf(key []byte) bool {
	return len(s.Items) > 0 && s.Items[0].IsPrefix && bytes.HasPrefix(key, s.Items[0].Key)
}

func (m *merger) Len() int      { return len(m.streams) }
func (m *merger) Swap(i, j int) { m.streams[i], m.streams[j] = m.streams[j], m.streams[i] }
func (m *merger) Push(s any)    { m.streams = append(m.streams, s.(*Stream)) }

// Less orders streams by position, and on a tie prefers a stream with buffered items. An empty stream may have been
// read up to another stream's key; if it came first and ended the page, the cursor would skip that key. For the same
// reason, a common prefix ties with all keys under it, which would precede it in a reverse listing.
func (m *merger) Less(i, j int) bool {
	a, b := m.streams[i], m.streams[j]
	order := Compare(m.listing, a.position(), b.position())
	if a.startsWithFolderOf(b.position()) || b.startsWithFolderOf(a.position()) {
		order = 0
	}
	return order < 0 || (order == 0 && len(a.Items) > 0 && len(b.Items) == 0)
}

func (m *merger) Pop() any {
	last := m.streams[len(m.streams)-1]
	m.streams = m.streams[:len(m.streams)-1]
	return last
}

const (
	// ItemBytes is the approximate memory overhead of an item, beyond its key and value.
	ItemBytes = 96
	// leftOutBytes is charged for a value that is left out. Each such value costs another read later, so a page
	// should have only a few.
	leftOutBytes = 256 << 10
)

// SizeOf returns how much an item counts towards Listing.Bytes.
func SizeOf(item *partition.Listed) int {
	size := len(item.Key) + len(item.Record.Value) + ItemBytes
	if item.LeftOut {
		size += leftOutBytes
	}
	return size
}

// IsFull reports whether a page has reached the listing's item or byte limit. An empty page is never full.
func IsFull(l *partition.Listing, items, size int) bool {
	isAtLimit := l.Limit > 0 && items >= l.Limit
	return items > 0 && (isAtLimit || size >= l.Bytes)
}

func (m *merger) page() (page partition.Page) {
	heap.Init(m)
	cursor := Cursor(m.listing)
	if common := m.listing.CommonPrefix(cursor); len(common) == len(cursor) {
		m.skipPrefix = common
	}

	page.Items = slices.Grow(page.Items, m.expectedItems())
	size := 0
	var item partition.Listed // escapes through readValue, so declaring it in the loop would allocate for every key
	for {
		var ok bool
		item, ok = m.next()
		switch {
		case ok && IsFull(m.listing, len(page.Items), size):
			page.Next = page.Items[len(page.Items)-1].Key
			return page
		case ok:
			if !item.LeftOut || m.readValue == nil || m.readValue(&item) {
				page.Items = append(page.Items, item)
				size += SizeOf(&item)
			}
		case len(m.streams) == 0:
			return page
		case m.refill == nil || m.refill(m.streams[0]) != nil:
			page.Next = m.streams[0].After
			return page
		default:
			heap.Fix(m, 0)
		}
	}
}

// expectedItems returns how many of the items that have been read could fit in the page.
func (m *merger) expectedItems() (items int) {
	for _, s := range m.streams {
		items += len(s.Items)
	}
	return min(items, cmp.Or(m.listing.Limit, items), m.listing.Bytes/ItemBytes+1)
}

// next pops the earliest item. It returns false if the first stream needs a refill, or no stream is left.
func (m *merger) next() (item partition.Listed, ok bool) {
	for len(m.streams) > 0 {
		s := m.streams[0]
		switch {
		case m.skipCommonPrefix(s):
			heap.Fix(m, 0)
			continue
		case len(s.Items) > 0:
			item, s.Items = s.Items[0], s.Items[1:]
			heap.Fix(m, 0)
			if common := m.listing.CommonPrefix(item.Key); common != nil {
				item = partition.Listed{Key: common, IsPrefix: true}
				m.skipPrefix = common
			}
			return item, true
		case !s.Done:
			return item, false
		}
		heap.Pop(m)
	}
	return item, false
}

// skipCommonPrefix drops a stream's leading items under m.skipPrefix, and reports whether there were any. If that
// empties the stream, it sets After to the prefix, so that the next refill seeks past all keys under it.
func (m *merger) skipCommonPrefix(s *Stream) (dropped bool) {
	if m.skipPrefix == nil {
		return false
	}

	for len(s.Items) > 0 && bytes.HasPrefix(s.Items[0].Key, m.skipPrefix) {
		s.Items = s.Items[1:]
		dropped = true
	}
	if len(s.Items) == 0 && bytes.HasPrefix(s.After, m.skipPrefix) {
		s.After = m.skipPrefix
	}
	return dropped
}
