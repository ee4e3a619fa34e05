// Package merge makes one page of keys from several lists. It is used twice. A primary merges its partitions,
// and the node that the client asked merges the answers of the primaries.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It does not know where keys come from.
package merge

import (
	"bytes"
	"container/heap"

	"pipelinedht/partition"
)

// Page returns one page of several streams, in byte order. All of them begin at of.After.
//
// Each stream has read everything up to some key. Page always takes the least key of all streams. If a stream
// has no key left, refill must read more into it before a greater key is taken. If refill returns an error,
// or is nil, the page ends there. So a page is complete up to its end, and the next page continues from there
// in all partitions.
//
// readValue reads a value that was left out. False: the key was deleted meanwhile. If it is nil, the value
// stays left out.
func Page(
	listing *partition.Listing, streams []*Stream, refill func(*Stream) error, readValue func(*partition.Listed) (found bool),
) partition.Page {
	m := merger{listing: listing, streams: streams, refill: refill, readValue: readValue}
	return m.page()
}

// merger is a heap of streams. The least position comes first.
type merger struct {
	listing    *partition.Listing
	streams    []*Stream
	skipPrefix []byte // the last common prefix. Other keys that begin with it are left out
	refill     func(*Stream) error
	readValue  func(*partition.Listed) (found bool)
}

// Stream is one part of a listing: a partition, or the whole answer of a primary.
type Stream struct {
	Items []partition.Listed // read, and not taken yet
	After []byte             // everything up to here was read
	Done  bool               // nothing follows Items

	// For a partition at its primary:
	Partition partition.ID
	Ahead     int // how many keys are read next
}

// position is the key before which nothing is left to take from the stream.
func (s *Stream) position() []byte {
	if len(s.Items) > 0 {
		return s.Items[0].Key
	}
	return s.After
}

func (m *merger) Len() int      { return len(m.streams) }
func (m *merger) Swap(i, j int) { m.streams[i], m.streams[j] = m.streams[j], m.streams[i] }
func (m *merger) Push(s any)    { m.streams = append(m.streams, s.(*Stream)) }

// Less puts a stream that must be read on before an equal key.
func (m *merger) Less(i, j int) bool {
	a, b := m.streams[i], m.streams[j]
	order := bytes.Compare(a.position(), b.position())
	return order < 0 || order == 0 && len(a.Items) == 0 && len(b.Items) > 0
}

func (m *merger) Pop() any {
	last := m.streams[len(m.streams)-1]
	m.streams = m.streams[:len(m.streams)-1]
	return last
}

const (
	// ItemBytes is about what an item takes in memory besides key and value.
	ItemBytes = 96
	// leftOutBytes is the size that counts for a value that is left out. Such a value must be read later, so
	// a page has only a few of them.
	leftOutBytes = 256 << 10
)

// page returns the next page. All streams are at of.After.
func (m *merger) page() (page partition.Page) {
	heap.Init(m)
	if common := m.listing.CommonPrefix(m.listing.After); len(common) == len(m.listing.After) {
		m.skipPrefix = common
	}
	size := 0
	for {
		item, ok := m.next()
		switch {
		case ok && len(page.Items) > 0 && (len(page.Items) == m.listing.Limit || size >= m.listing.Bytes):
			page.Next = page.Items[len(page.Items)-1].Key
			return page
		case ok:
			if !item.LeftOut || m.readValue == nil || m.readValue(&item) {
				page.Items = append(page.Items, item)
				size += len(item.Key) + len(item.Record.Value) + ItemBytes
				if item.LeftOut {
					size += leftOutBytes
				}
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

// next takes the least item. False: the first stream must be read on first, or no stream is left.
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

// skipCommonPrefix drops the first items of a stream if they begin with m.passed, and reports whether there were any.
// If nothing else is left in the stream, it is read on after all keys that begin with m.passed.
func (m *merger) skipCommonPrefix(s *Stream) (dropped bool) {
	if m.skipPrefix == nil {
		return false
	}
	for len(s.Items) > 0 && bytes.HasPrefix(s.Items[0].Key, m.skipPrefix) {
		s.Items, dropped = s.Items[1:], true
	}
	if len(s.Items) == 0 && bytes.HasPrefix(s.After, m.skipPrefix) {
		s.After = m.skipPrefix
	}
	return dropped
}
