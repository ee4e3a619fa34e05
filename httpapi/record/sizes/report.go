// Package sizes totals keys and bytes by folder, and defines the response format of GET /db?sizes.
package sizes

import (
	"unicode/utf8"

	"pipelinedht/httpapi/record"
)

// A Report has DefaultLimit entries, unless the client asks for another number up to MaxLimit.
const (
	DefaultLimit = 20
	MaxLimit     = 1000
)

// Size is a number of keys, and the bytes of these keys and their values.
type Size struct {
	Keys  int64 `json:"keys"`
	Bytes int64 `json:"bytes"`
}

func (s *Size) add(other Size) {
	s.Keys += other.Keys
	s.Bytes += other.Bytes
}

// Report is one line of the response. Only the last line is complete; earlier lines contain just the running total.
type Report struct {
	Size
	Largest []Entry `json:"largest,omitzero"` // by descending bytes, and then by name
	Rest    Rest    `json:"rest,omitzero"`
	Most    *Entry  `json:"most,omitzero"` // the deepest folder below Largest[0] with over half of all bytes, if any
	Done    bool    `json:"done,omitzero"`
}

// Rest is the sum of the folders and keys that are not among the largest.
type Rest struct {
	Names int64 `json:"names"`
	Size
}

// Entry is a folder or a single key. As in a listing, exactly one of the four names is set.
type Entry struct {
	Prefix   string `json:"prefix,omitempty"`
	Prefix64 []byte `json:"prefix64,omitempty"`
	Key      string `json:"key,omitempty"`
	Key64    []byte `json:"key64,omitempty"`
	Size
}

func newEntry(name []byte, isFolder bool, size Size) Entry {
	isText := utf8.Valid(name) && !record.HasC1(name)
	switch {
	case isFolder && isText:
		return Entry{Prefix: string(name), Size: size}
	case isFolder:
		return Entry{Prefix64: name, Size: size}
	case isText:
		return Entry{Key: string(name), Size: size}
	}
	return Entry{Key64: name, Size: size}
}

// Name returns the folder's prefix, or the key.
func (e *Entry) Name() string { return e.Prefix + string(e.Prefix64) + e.Key + string(e.Key64) }
