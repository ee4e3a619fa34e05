package partition

import (
	"fmt"
	"strconv"
	"strings"
)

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
