package partition

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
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

// Feed says which changes a caller wants to get.
type Feed struct {
	Partitions []ID   // ascending; nil: all
	Prefix     []byte // all keys begin with it
	// Since is the last Checkpoint of an earlier feed. Zero: there was none.
	Since Checkpoint
	// FromNow: the caller wants only later changes, not the keys that exist already.
	FromNow bool
}

// Checkpoint says that a feed has sent all changes of a cluster up to a closed stamp.
type Checkpoint struct {
	Cluster ClusterID
	Stamp   Stamp
}

// String returns the form that clients see, as in 5f3759df00c0ffee-1797526490977938.
func (c Checkpoint) String() string {
	return c.Cluster.String() + "-" + strconv.FormatUint(uint64(c.Stamp), 10)
}

// ParseCheckpoint reads the form of String.
func ParseCheckpoint(text string) (c Checkpoint, err error) {
	cluster, stamp, _ := strings.Cut(text, "-")
	err = c.Cluster.UnmarshalText([]byte(cluster))
	if err == nil {
		var n uint64
		n, err = strconv.ParseUint(stamp, 10, 64)
		c.Stamp = Stamp(n)
	}
	if err != nil || c.Cluster == 0 || c.Stamp == 0 {
		return Checkpoint{}, fmt.Errorf("%q is no checkpoint of a watch", text)
	}
	return c, nil
}

// EventKind is the kind of an Event.
type EventKind uint8

const (
	// EventPut: the key has a value, which is in Event.Item.
	EventPut EventKind = iota + 1
	// EventDelete: the key has no value.
	EventDelete
	// EventReset: changes of Event.Partition may be missing, or changes of all partitions if Event.All is
	// set. Before the receiver takes the next event, it must list the keys there. They are in the cluster
	// Event.Checkpoint.Cluster.
	EventReset
	// EventSynced: everything up to Event.Checkpoint was sent.
	EventSynced
)

// Event is a message of a feed. It has the latest state of a key, which an earlier event may have had, too,
// or says how far the feed is.
type Event struct {
	Kind       EventKind
	Partition  ID // of the key
	All        bool
	Item       Listed
	Checkpoint Checkpoint
}

// Wait is a state of a key that a client waits for.
type Wait struct {
	Key []byte
	// Absent: the client waits until the key has no value. Otherwise it waits until the key's stamp is none
	// of those in Not. The stamp of a key without a value is 0. Examples: Not = [0] waits for any value. Not
	// = [1700000000000000] waits until this version is replaced or deleted.
	Absent bool
	Not    []Stamp
	// Writes: the client will write then. Such clients are woken one at a time, in the order in which they
	// came.
	Writes bool

	// Place is the client's place in that queue, at the primary of Term. A client may be woken, and find that
	// its write came too late. Then it waits again with the same Wait, and gets its place back. The router
	// and the primary set both fields.
	Place uint64
	Term  Term
}

// Holds reports whether the client has waited for a key with this stamp; 0: a key without a value.
func (w *Wait) Holds(stamp Stamp) bool {
	if w.Absent {
		return stamp == 0
	}
	return !slices.Contains(w.Not, stamp)
}
