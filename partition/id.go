package partition

import (
	"cmp"
	"fmt"
	"math/bits"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
)

// ID is the number of a partition, 0 to Q-1.
type ID uint32

// Of returns the partition of key among q partitions: xxhash64(key) mod q.
func Of(key []byte, q int) ID { return ID(xxhash.Sum64(key) % uint64(q)) }

// NodeID names one node in one cluster. It is a random number that is made with the node's data, and it is
// never reused. It is also the node's Raft ServerID. Zero is no node.
type NodeID uint64

// String returns the 16 hex digits that JSON, logs and Raft use.
func (n NodeID) String() string { return fmt.Sprintf("%016x", uint64(n)) }

// MarshalText writes the form of String.
func (n NodeID) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText reads the form of String.
func (n *NodeID) UnmarshalText(text []byte) error {
	id, err := ParseNodeID(string(text))
	*n = id
	return err
}

// ParseNodeID reads the form that String writes.
func ParseNodeID(s string) (NodeID, error) {
	v, err := parseHex16(s)
	if err != nil {
		return 0, fmt.Errorf("node id %q: %w", s, err)
	}
	return NodeID(v), nil
}

// ClusterID names a cluster. It is random; zero is no cluster.
type ClusterID uint64

// String returns 16 hex digits.
func (c ClusterID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

// MarshalText writes the form of String.
func (c ClusterID) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText reads the form of String.
func (c *ClusterID) UnmarshalText(text []byte) error {
	v, err := parseHex16(string(text))
	if err != nil {
		return fmt.Errorf("cluster id %q: %w", text, err)
	}
	*c = ClusterID(v)
	return nil
}

func parseHex16(s string) (uint64, error) {
	if len(s) != 16 {
		return 0, fmt.Errorf("want 16 hex digits, got %d characters", len(s))
	}
	return strconv.ParseUint(s, 16, 64)
}

// MaxCount limits all numbers that only rise, such as incarnations, terms and stamps. At a million steps a
// second, a number needs 146,000 years to get there. So a higher number is a fault or a lie. If it were
// accepted, no higher number would be left for later steps.
const MaxCount = 1 << 62

// Incarnation counts the starts of a node with one NodeID. It is 1 for the first start.
type Incarnation uint64

// Version is a ring version: it counts the changes of the map, from 1.
type Version uint64

// Epoch is the ring version at which a partition's primary, term or in-sync set changed last. A Change of the
// partition has an effect only if it names the present epoch.
type Epoch uint64

// Term is the ring version at which a partition's primary got its role in its present incarnation. Messages
// of another term are ignored.
type Term uint64

// Seq is the number of an entry in its partition: 1, 2, 3, without gaps. As a position it stands for this
// entry and all entries before it.
type Seq uint64

// Stamp is the version of a record. It counts microseconds since 1970, and is higher than every earlier stamp
// of its partition. Only imports may have lower ones. It is the record's ETag.
type Stamp uint64

// Time is a moment by the cluster's own clock, in microseconds. All nodes share this clock, and it does not
// follow the time of day of any machine: see replica.clusterClock. 0 is no moment.
type Time uint64

// After returns the moment that comes d later, rounded up by at most a thousandth of d, and by 131 ms at most.
//
// The store indexes values by expiry, and a write removes the entry of the value that it has read before
// (Entry.Ended). If writes of a key overlap, that may be an older value. The rounding gives such writes the
// same entry, so none is left behind. It stays far below half a second, so that a TTL in whole seconds never
// reads back longer than it was set.
func (t Time) After(d time.Duration) Time {
	end := uint64(t) + uint64((d+time.Microsecond-1)/time.Microsecond)
	step := uint64(1) << min(max(0, bits.Len64(uint64(d/time.Microsecond))-11), 17)
	return Time((end + step - 1) / step * step)
}

// Until returns the time from t to end. It is 0 or less if end has passed.
func (t Time) Until(end Time) time.Duration { return time.Duration(end-t) * time.Microsecond }

// EntryID names an entry of a partition for ever. Two logs that both have an entry with the same ID are equal
// up to it.
type EntryID struct {
	Term Term
	Seq  Seq
}

// Compare orders IDs by term, then by sequence: -1, 0 or +1.
func (id EntryID) Compare(other EntryID) int {
	return cmp.Or(cmp.Compare(id.Term, other.Term), cmp.Compare(id.Seq, other.Seq))
}

// String returns term and sequence, as in 7/300.
func (id EntryID) String() string { return fmt.Sprintf("%d/%d", id.Term, id.Seq) }

// OpID names a client's operation, so that a repeated one is recognised. The node that took the operation
// from the client makes it from its own ID, its incarnation and a counter, which begins with 1. The zero OpID
// names no operation.
type OpID struct {
	Node        NodeID
	Incarnation Incarnation
	Counter     uint64
}

// Lane is a kind of connection between two nodes. Each pair of nodes has one connection for each lane, so
// that large data do not delay small messages.
type Lane uint8

const (
	Control Lane = iota // beacons, grants, acknowledgements
	Small               // operations and entries of ordinary size
	Bulk                // transfers and large values

	Lanes = 3 // the number of lanes
)

// MaxBody returns the largest body, in bytes, of one message, call or reply on the lane.
func (l Lane) MaxBody() int {
	if l == Bulk {
		return 64 << 20
	}
	return 1 << 20
}

// String returns the lane's name in handshakes and logs.
func (l Lane) String() string {
	switch l {
	case Control:
		return "control"
	case Small:
		return "small"
	case Bulk:
		return "bulk"
	}
	return fmt.Sprintf("lane %d", uint8(l))
}
