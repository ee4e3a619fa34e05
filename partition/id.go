package partition

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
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

// TermStart is the first sequence that a log has in a term.
type TermStart struct {
	Term  Term
	First Seq
}

// Position describes the log of a copy without its records, and says what the copy's data lack. Example: a
// log had five entries, the first two in term 2 and the others in term 7. The first entry was trimmed:
//
//	Last {7 5}   LogStart 2   Terms {2 1} {7 3}
//
// Copies of a Position share Terms and Missing. So neither may be changed in place.
//
// Invariant: Terms is empty if and only if Last.Seq is 0. Otherwise its first element covers LogStart-1 (or
// 1, if LogStart is 1), its last one covers Last, and both terms and sequences rise.
type Position struct {
	Last     EntryID     // of the newest entry; zero for an empty copy
	LogStart Seq         // sequence of the oldest record in the log; Last.Seq+1 if the log is empty
	Terms    []TermStart // see above
	Stamp    Stamp       // the highest stamp given, imports excepted
	Commit   Seq         // known to be committed; a lower bound
	Missing  *Missing    // nil for a complete copy
}

// Missing says what the data of an incomplete copy lack. The reason is a transfer that is not finished, or
// damage.
type Missing struct {
	Everything bool     // none of the data can be used
	After      Seq      // the data may lack entries after this one; 0 with Everything
	Keys       [][]byte // the data may have wrong records of these keys, whose entries were cut from the log
}

// PositionAfter returns the position of a copy whose log is empty. The next entry follows last. If last is
// zero, the next entry is the first one.
func PositionAfter(last EntryID) Position {
	p := Position{Last: last, LogStart: last.Seq + 1}
	if last.Seq > 0 {
		p.Terms = []TermStart{{Term: last.Term, First: last.Seq}}
	}
	return p
}

// Extend adds the next record. It returns false, and changes nothing, if the record's sequence does not
// follow the last one, or if its term is lower.
func (p *Position) Extend(r *LogRecord) bool {
	if r.ID.Seq != p.Last.Seq+1 || r.ID.Term < p.Last.Term {
		return false
	}
	if len(p.Terms) == 0 || r.ID.Term != p.Last.Term {
		p.Terms = append(slices.Clip(p.Terms), TermStart{Term: r.ID.Term, First: r.ID.Seq})
	}
	p.Last = r.ID
	if !r.Import {
		p.Stamp = max(p.Stamp, r.Stamp)
	}
	return true
}

// Trim removes the records up to upto, inclusive. upto must be in the log.
func (p *Position) Trim(upto Seq) {
	p.LogStart = upto + 1
	for len(p.Terms) > 1 && p.Terms[1].First <= upto {
		p.Terms = p.Terms[1:]
	}
}

// Cut removes the records after an entry. It returns false, and changes nothing, if the log neither has that
// entry nor begins right after it.
func (p *Position) Cut(after EntryID) bool {
	if id, known := p.IDAt(after.Seq); !known || id != after {
		return false
	}
	p.Last = after
	p.Commit = min(p.Commit, after.Seq)
	for len(p.Terms) > 0 && p.Terms[len(p.Terms)-1].First > after.Seq {
		p.Terms = p.Terms[:len(p.Terms)-1]
	}
	return true
}

// TermAt returns the term that covers a sequence; zero if none of Terms does.
func (p *Position) TermAt(seq Seq) TermStart {
	for _, t := range slices.Backward(p.Terms) {
		if t.First <= seq {
			return t
		}
	}
	return TermStart{}
}

// IDAt returns the ID of the entry at a sequence; false if the log neither has it nor begins right after it.
func (p *Position) IDAt(seq Seq) (EntryID, bool) {
	if seq > p.Last.Seq || seq+1 < p.LogStart {
		return EntryID{}, false
	}
	return EntryID{Term: p.TermAt(seq).Term, Seq: seq}, true
}

// Common returns the last entry that two logs share. It returns false if there is none that both still know.
// Two logs that both have an entry are equal up to it. So it is enough to compare the latest term that both
// have, as in Kafka (KIP-101, KIP-279).
func (p *Position) Common(q *Position) (EntryID, bool) {
	if p.LogStart == 1 && q.LogStart == 1 && (p.Last.Seq == 0 || q.Last.Seq == 0) {
		return EntryID{}, true
	}
	for i, t := range slices.Backward(p.Terms) {
		j := slices.IndexFunc(q.Terms, func(s TermStart) bool { return s.Term == t.Term })
		if j < 0 {
			continue
		}
		seq := min(p.lastOfTerm(i), q.lastOfTerm(j))
		a, inP := p.IDAt(seq)
		b, inQ := q.IDAt(seq)
		if inP && inQ && a == b {
			return a, true
		}
		return EntryID{}, false
	}
	return EntryID{}, p.LogStart == 1 && q.LogStart == 1
}

// Lacks reports whether the log certainly never had an entry with that ID. It returns false if the log was
// trimmed beyond that entry, because then it is not known.
func (p *Position) Lacks(id EntryID) bool {
	i := slices.IndexFunc(p.Terms, func(t TermStart) bool { return t.Term >= id.Term })
	switch {
	case id.Seq == 0:
		return false
	case i < 0:
		return true
	case p.Terms[i].Term == id.Term:
		return id.Seq > p.lastOfTerm(i)
	}
	return i > 0 || p.Terms[0].First <= id.Seq
}

// lastOfTerm returns the last sequence of Terms[i].
func (p *Position) lastOfTerm(i int) Seq {
	if i+1 < len(p.Terms) {
		return p.Terms[i+1].First - 1
	}
	return p.Last.Seq
}

// TransferHead says how a transfer changes the log of the copy that receives it. The receiver cuts its log
// after the entry After. With Reset it begins with an empty log there. Then it adds Records. It is incomplete
// until it has stored the last chunk.
type TransferHead struct {
	Reset   bool
	After   EntryID
	Records []LogRecord // of the entries after After, up to Position.Last
	// Position is the position of the sender's copy. The receiver has it after the last chunk, but its log
	// may be shorter.
	Position Position
}
