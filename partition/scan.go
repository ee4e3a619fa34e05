package partition

import (
	"bytes"
	"slices"
	"time"
)

// Listing says which keys a caller wants to list. They come in byte order, in pages. To get the next page,
// the caller asks again with After. So no node has to remember a listing.
type Listing struct {
	Partitions []ID   // ascending; nil: all, or all of Own
	Own        bool   // only partitions whose primary is the node that is asked
	Prefix     []byte // all keys begin with it
	// After is where the last page ended (Page.Next); empty: this is the first page. It is a key or a common
	// prefix. The key need not exist. The keys that begin with the common prefix are left out.
	After []byte
	// Delimiter groups keys, unless it is empty. All keys that are equal from the start to the first
	// delimiter after Prefix are listed as one common prefix. Example: with the delimiter "/" and the prefix
	// "a/", the keys a/b/1, a/b/2 and a/c are listed as a/b/ and a/c.
	Delimiter []byte
	Values    bool
	Limit     int // keys and common prefixes in a page; 0: as many as Bytes allow
	Bytes     int // of memory for a page, about
}

// Listed is a key with its record, or a common prefix.
type Listed struct {
	Key      []byte
	IsPrefix bool
	Record   Record        // without its value, unless Listing.Values
	TTL      time.Duration // as in Result
	// LeftOut: the value is too large for a page. Read it alone.
	LeftOut bool
}

// Page is a part of a listing.
type Page struct {
	Items []Listed
	// Next is Listing.After of the next page; nil: this is the last one. A page ends after a certain amount
	// of work. So even a page without keys may have a next one.
	Next    []byte
	Cluster ClusterID // whose keys these are
}

// CommonPrefix returns the common prefix that stands for key; nil: key is listed as it is.
func (l *Listing) CommonPrefix(key []byte) []byte {
	if len(l.Delimiter) == 0 || !bytes.HasPrefix(key, l.Prefix) {
		return nil
	}
	at := bytes.Index(key[len(l.Prefix):], l.Delimiter)
	if at < 0 {
		return nil
	}
	return key[:len(l.Prefix)+at+len(l.Delimiter)]
}

// Start returns the least key that may be listed after a cursor like l.After. False: there is none.
func (l *Listing) Start(after []byte) (from []byte, ok bool) {
	if common := l.CommonPrefix(after); common != nil && len(common) == len(after) {
		if from = prefixEnd(after); from == nil {
			return nil, false
		}
	} else if len(after) > 0 {
		from = append(bytes.Clone(after), 0)
	}
	if bytes.Compare(from, l.Prefix) < 0 {
		from = l.Prefix
	}
	return from, bytes.HasPrefix(from, l.Prefix)
}

// End returns the least key above all that may be listed; nil: there is none.
func (l *Listing) End() []byte { return prefixEnd(l.Prefix) }

// prefixEnd returns the least key above all that begin with a prefix: a/b/ gives a/b0, since '0' follows '/'.
// It returns nil if there is no such key.
func prefixEnd(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b != 0xff {
			return append(prefix[:i:i], b+1)
		}
	}
	return nil
}
