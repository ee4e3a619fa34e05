package merge

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// model holds the keys of each partition, in the listing's order.
type model [][]string

// read refills a stream from its partition, as a primary does.
func (m model) read(l *partition.Listing, s *Stream) {
	rest := Rest(l, s.After)
	from, ok := rest.Start(rest.After)
	end := rest.End()
	s.Items, s.Done = nil, true
	for _, key := range m[s.Partition] {
		if !ok || key < string(from) || (end != nil && key >= string(end)) {
			continue
		}
		if len(s.Items) == s.ReadAhead {
			s.Done = false
			m.passForeignKey(l, s, key)
			return
		}
		s.Items = append(s.Items, partition.Listed{Key: []byte(key)})
		s.After = []byte(key)
	}
}

// passForeignKey lets a read end at a key of the preceding partition, as a read of a node's index may. next is the
// stream's own next key.
func (m model) passForeignKey(l *partition.Listing, s *Stream, next string) {
	if s.Partition == 0 {
		return
	}
	for _, key := range m[s.Partition-1] {
		isFolderName := string(l.CommonPrefix([]byte(key))) == key
		if Compare(l, s.After, []byte(key)) < 0 && Compare(l, []byte(key), []byte(next)) < 0 && !isFolderName {
			s.After = []byte(key)
			return
		}
	}
}

// scan returns a primary's response. The page ends early after maxRefills refills.
func (m model) scan(l *partition.Listing, ahead, maxRefills int) *Stream {
	var streams []*Stream
	refill := func(s *Stream) error {
		if maxRefills--; maxRefills < 0 {
			return errors.New("too many refills")
		}
		m.read(l, s)
		return nil
	}
	for _, p := range l.Partitions {
		s := &Stream{Partition: p, After: Cursor(l), ReadAhead: ahead}
		m.read(l, s)
		streams = append(streams, s)
	}
	page := Page(l, streams, refill, nil)
	return &Stream{Items: page.Items, After: page.Next, Done: page.Next == nil}
}

// list returns the expected result of a whole listing.
func (m model) list(l partition.Listing) []string {
	found := make(map[string]bool)
	for _, part := range m {
		for _, key := range part {
			after := string(l.After)
			common := string(l.CommonPrefix([]byte(key)))
			passed := after != "" && common == after
			isBefore := len(l.Before) == 0 || key < string(l.Before)
			if strings.HasPrefix(key, string(l.Prefix)) && key > after && isBefore && !passed {
				if common != "" {
					key = common
				}
				found[key] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func TestPagesCoverWholeListing(t *testing.T) {
	text := rapid.StringOfN(rapid.SampledFrom([]rune("ab/\x00ÿ")), 0, 5, -1)
	bound := rapid.OneOf(rapid.Just(""), text) // most others select hardly a key
	soak.Check(t, func(t *rapid.T) {
		keys := make(model, rapid.IntRange(1, 6).Draw(t, "partitions"))
		for _, key := range rapid.SliceOfNDistinct(text, 0, 60, rapid.ID).Draw(t, "keys") {
			if key != "" {
				p := partition.Of([]byte(key), len(keys))
				keys[p] = append(keys[p], key)
			}
		}
		for p := range keys {
			slices.Sort(keys[p])
		}

		l := partition.Listing{
			Prefix:    []byte(bound.Draw(t, "prefix")),
			After:     []byte(bound.Draw(t, "after")),
			Before:    []byte(bound.Draw(t, "before")),
			Reverse:   rapid.Bool().Draw(t, "reverse"),
			Delimiter: []byte(rapid.SampledFrom([]string{"", "/", "a", "ÿ", "/a"}).Draw(t, "delimiter")),
			Limit:     rapid.IntRange(0, 5).Draw(t, "limit"),
			Bytes:     rapid.SampledFrom([]int{1, 300, 1 << 20}).Draw(t, "bytes"),
		}
		want := keys.list(l)
		if l.Reverse {
			slices.Reverse(want)
			for p := range keys {
				slices.Reverse(keys[p])
			}
		}

		var got []string
		for pages := 0; ; pages++ {
			var responses []*Stream
			primaries := rapid.IntRange(1, len(keys)).Draw(t, "primaries")
			for primary := range primaries {
				part := l
				part.Partitions = nil
				for p := range keys {
					if p%primaries == primary {
						part.Partitions = append(part.Partitions, partition.ID(p))
					}
				}
				responses = append(responses, keys.scan(&part, rapid.IntRange(1, 4).Draw(t, "ahead"), rapid.IntRange(0, 9).Draw(t, "refills")))
			}

			page := Page(&l, responses, nil, nil)
			if l.Limit > 0 && len(page.Items) > l.Limit {
				t.Fatalf("a page of %d items, want at most %d", len(page.Items), l.Limit)
			}
			for _, item := range page.Items {
				if common := l.CommonPrefix(item.Key); item.IsPrefix != (common != nil) {
					t.Fatalf("%q: IsPrefix is %t", item.Key, item.IsPrefix)
				}
				got = append(got, string(item.Key))
			}

			if page.Next == nil {
				break
			}
			if bytes.Equal(page.Next, Cursor(&l)) || pages > 200 {
				t.Fatalf("page %d ends at %q, where it began", pages, page.Next)
			}
			l = Rest(&l, page.Next)
		}

		if !slices.Equal(got, want) {
			t.Fatalf("listed %q, want %q", got, want)
		}
	})
}

// The page ends where the failed stream ends, even though other streams have more keys. The next page starts after that
// cursor, so this page must include the cursor's key if any stream has it.
func TestMergedPageEndsAtCursorOfFailedStream(t *testing.T) {
	items := func(keys ...string) (items []partition.Listed) {
		for _, key := range keys {
			items = append(items, partition.Listed{Key: []byte(key)})
		}
		return items
	}
	page := Page(&partition.Listing{Bytes: 1 << 20}, []*Stream{
		{Items: items("a", "d", "e", "x"), Done: true},
		{Items: items("b", "c"), After: []byte("e")},
	}, func(*Stream) error { return errors.New("the primary is gone") }, nil)
	var got []string
	for _, item := range page.Items {
		got = append(got, string(item.Key))
	}
	if !slices.Equal(got, []string{"a", "b", "c", "d", "e"}) || string(page.Next) != "e" {
		t.Errorf("got %q up to %q, want a b c d e up to e", got, page.Next)
	}
}

// One primary returns the common prefix a/ for its key a/z. The other has stopped at a/m. No key under a/ sorts before
// a/m, so the next page could not list the prefix.
func TestReversePageListsFolderThatOnePrimaryHasOnlyPartlyScanned(t *testing.T) {
	page := Page(&partition.Listing{Reverse: true, Delimiter: []byte("/"), Bytes: 1 << 20}, []*Stream{
		{After: []byte("a/m")},
		{Items: []partition.Listed{{Key: []byte("a/"), IsPrefix: true}}, Done: true},
	}, nil, nil)
	if len(page.Items) != 1 || string(page.Next) != "a/" {
		t.Errorf("got %+v up to %q, want the folder a/", page.Items, page.Next)
	}
}
