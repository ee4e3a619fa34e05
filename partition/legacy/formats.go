// Package legacy decodes the legacy format, that of release 0.1.0. It has that release's encodings (this file) and
// its placement algorithm (plan.go), which no other package knows. It takes bytes and returns current types; its
// callers in storage and fsm open the files.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// That release had the same keys in its store, the same commands in the Raft log and the same rules. Only the
// encoding differed: fixed-width numbers instead of varints, and binary commands instead of JSON. It lacked two things:
//
//   - Values had no trailing fields (a media type).
//   - Partition maps had no feature level.
package legacy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"strings"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// ErrCorrupt means that the bytes fail their checksum or cannot be decoded.
var ErrCorrupt = errors.New("corrupt data in the first release's format")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// reader adds the legacy format's fixed-width numbers (8 bytes, big-endian) to wire.Reader.
type reader struct{ wire.Reader }

func newReader(b []byte) *reader { return &reader{wire.NewReader(b)} }

func (r *reader) fixed() (n uint64) {
	for range 8 {
		n = n<<8 | uint64(r.Byte())
	}
	return n
}

func (r *reader) node() partition.NodeID { return partition.NodeID(r.fixed()) }

// end returns ErrCorrupt if the input was malformed or has bytes left over.
func (r *reader) end(what string) error {
	if r.End() != nil {
		return fmt.Errorf("%w: %s", ErrCorrupt, what)
	}
	return nil
}

// # The store
//
// The keys are those of package storage, with kinds 1 to 5. These functions decode the values.

// Number decodes one of the node's counters: the format version or the next slot.
func Number(v []byte) (uint64, error) {
	r := newReader(v)
	n := r.fixed()
	return n, r.end("a counter")
}

// CatalogEntry decodes a replica's slot and origin.
func CatalogEntry(v []byte) (slot uint64, origin partition.Origin, err error) {
	r := newReader(v)
	slot = r.fixed()
	origin = partition.Origin{Cluster: partition.ClusterID(r.fixed()), Timestamp: partition.Timestamp(r.fixed())}
	return slot, origin, r.end("an entry of the directory")
}

// Base decodes a replica's base record, which says where its log starts.
func Base(v []byte) (partition.Position, error) {
	r := newReader(v)
	last := partition.EntryID{Seq: partition.Seq(r.fixed()), Term: partition.Term(r.fixed())}
	r.fixed() // the first sequence of that term

	pos := partition.PositionAfter(last)
	pos.Timestamp = partition.Timestamp(r.fixed())
	pos.Commit = partition.Seq(r.fixed())
	return pos, r.end("a base record")
}

// Missing decodes what an incomplete replica lacks.
func Missing(v []byte) (*partition.Missing, error) {
	r := newReader(v)
	m := &partition.Missing{Everything: r.Byte() == 1, After: partition.Seq(r.fixed())}

	rest := bytes.Clone(r.Rest())
	for len(rest) >= 4 && int64(binary.BigEndian.Uint32(rest)) <= int64(len(rest)-4) {
		end := 4 + int(binary.BigEndian.Uint32(rest))
		m.Keys = append(m.Keys, rest[4:end:end])
		rest = rest[end:]
	}
	if len(rest) > 0 {
		r.Fail()
	}
	return m, r.end("the marker of an incomplete replica")
}

// LogRecord decodes the log record with sequence seq. Its key aliases v.
func LogRecord(seq partition.Seq, v []byte) (rec partition.LogRecord, commit partition.Seq, err error) {
	const (
		kindMask    = 1<<2 - 1
		importFlag  = 1 << 2
		existedFlag = 1 << 3
	)

	r := newReader(v)
	term := partition.Term(r.fixed())
	flags := r.Byte()
	rec = partition.LogRecord{
		ID:             partition.EntryID{Term: term, Seq: seq},
		Kind:           partition.EntryKind(flags & kindMask),
		KeepsTimestamp: flags&importFlag != 0,
		Existed:        flags&existedFlag != 0,
		Op: partition.OpID{
			Node:        r.node(),
			Incarnation: partition.Incarnation(r.fixed()),
			Counter:     r.fixed(),
		},
		Timestamp: partition.Timestamp(r.fixed()),
	}

	commit = partition.Seq(r.fixed())
	rec.Key = r.Rest()
	return rec, commit, r.end("a log record")
}

// Data verifies and decodes the stored value or tombstone of a key.
func Data(v []byte) (rec partition.Record, err error) {
	if len(v) < 4 || binary.BigEndian.Uint32(v) != crc32.Checksum(v[4:], castagnoli) {
		return rec, fmt.Errorf("%w: a data record of %d bytes fails its checksum", ErrCorrupt, len(v))
	}

	r := newReader(v[4:])
	rec.Timestamp = partition.Timestamp(r.fixed())
	rec.Tombstone = r.Byte() == 1
	if !rec.Tombstone {
		rec.Value = append(bytes.Clone(r.Rest()), 0) // no trailing fields; see partition.Content
	}
	return rec, r.end("a data record")
}

// # The node

// jsonRenames maps the legacy JSON names in the node's state to the current ones.
var jsonRenames = strings.NewReplacer(
	`"latest":`, `"last_generation":`,
	`"life":`, `"membership":`,
	`"risen":`, `"has_raft":`,
	`"founder":`, `"bootstrap":`,
	`"kept":`, `"left":`,
	`"halfway":`, `"half_imported":`,
	`"into":`, `"cluster":`,
	`"marked":`, `"announced":`,
)

// NodeState converts the node's state to the current JSON names. It leaves the format number alone.
func NodeState(text []byte) []byte { return []byte(jsonRenames.Replace(string(text))) }

// # Raft
//
// Commands and snapshots have an envelope: version 1, the body, and 4 bytes with the CRC-32C of both.

func openEnvelope(b []byte) (*reader, error) {
	n := len(b) - 4
	if n < 1 || crc32.Checksum(b[:n], castagnoli) != binary.BigEndian.Uint32(b[n:]) || b[0] != 1 {
		return nil, fmt.Errorf("%w: a Raft record of %d bytes", ErrCorrupt, len(b))
	}
	return newReader(b[1:n]), nil
}

// Owner decodes the cluster and node that a Raft directory belongs to.
func Owner(b []byte) (cluster partition.ClusterID, node partition.NodeID, err error) {
	r, err := openEnvelope(b)
	if err != nil {
		return 0, 0, err
	}
	cluster = partition.ClusterID(r.fixed())
	node = r.node()
	return cluster, node, r.end("the owner of a Raft directory")
}

// Level is the initial feature level of the peers of a converted cluster. It must never change, because different
// releases may convert the nodes of one cluster, and all must produce the same log.
const Level partition.Level = 1

// Command is an entry of the Raft log.
type Command struct {
	Proposer    partition.NodeID
	Incarnation partition.Incarnation
	Number      uint64
	Kind        string         // the command's name in package fsm
	Fields      map[string]any // the command's fields, by their names in package fsm
}

// ReadCommand decodes an entry of the Raft log.
func ReadCommand(b []byte) (c Command, err error) {
	r, err := openEnvelope(b)
	if err != nil {
		return c, err
	}

	kind := r.Byte()
	c.Proposer = r.node()
	c.Incarnation = partition.Incarnation(r.Uint())
	c.Number = r.Uint()
	c.Kind, c.Fields = r.command(kind)
	return c, r.end(fmt.Sprintf("a command of kind %d", kind))
}

// commands has, for each kind of command, its name in fsm and then its fields in encoding order.
var commands = [...][]string{
	1:  {"bootstrap", "Cluster", "Settings", "Name", "Address", "Level"},
	2:  {"add peer", "ID", "JoinID", "Stamp", "Name", "Address", "Level"},
	3:  {"abort join", "JoinID"},
	4:  {"import done"},
	5:  {"departing", "JoinID"},
	6:  {"stay", "JoinID"},
	7:  {"remove peer", "ID"},
	8:  {"peer up", "Address", "Level"},
	9:  {"peer state", "ID", "Incarnation", "Change"},
	10: {"change copies", "Changes"},
	11: {"forget peer", "ID", "GiveUp"},
}

func (r *reader) command(kind byte) (string, map[string]any) {
	if kind == 0 || int(kind) >= len(commands) {
		r.Fail()
		return "", nil
	}

	f := make(map[string]any)
	for _, name := range commands[kind][1:] {
		switch name {
		case "Cluster":
			f[name] = partition.ClusterID(r.fixed())
		case "ID":
			f[name] = r.node()
		case "JoinID":
			f[name] = r.fixed()
		case "Stamp", "Incarnation":
			f[name] = r.Uint()
		case "Name", "Address":
			f[name] = string(r.Bytes())
		case "Level":
			f[name] = Level
		case "Settings": // the timestamp was encoded between the settings
			s := partition.Settings{Partitions: int(r.Uint()), Replicas: int(r.Uint())}
			f["Stamp"] = r.Uint()
			s.Hash = string(r.Bytes())
			f[name] = s
		case "Change":
			f[name] = [...]string{"", "down", "back", "replaced"}[min(r.Byte(), 3)]
		case "Changes":
			f[name] = r.changes()
		case "GiveUp":
			f[name] = r.Byte() == 1
		}
	}
	return commands[kind][0], f
}

// changes decodes a list of nodes, and then the changes, which refer to the nodes by index.
func (r *reader) changes() []partition.Change {
	nodes := r.ids()
	changes := make([]partition.Change, r.Count(1))
	for i := range changes {
		changes[i] = partition.Change{
			Partition: partition.ID(r.Uint()),
			Epoch:     partition.Epoch(r.Uint()),
			NewTerm:   r.Byte() == 1,
			Primary:   r.oneOf(nodes),
			InSync:    r.someOf(nodes),
		}
	}
	return changes
}

func (r *reader) ids() []partition.NodeID {
	ids := make([]partition.NodeID, r.Count(1))
	for i := range ids {
		ids[i] = r.node()
	}
	return ids
}

func (r *reader) oneOf(nodes []partition.NodeID) partition.NodeID {
	i := r.Uint()
	if i >= uint64(len(nodes)) {
		r.Fail()
		return 0
	}
	return nodes[i]
}

func (r *reader) someOf(nodes []partition.NodeID) []partition.NodeID {
	ids := make([]partition.NodeID, r.Count(1))
	for i := range ids {
		ids[i] = r.oneOf(nodes)
	}
	return ids
}

// State is a snapshot of the Raft state machine. Encoded as JSON, it is a snapshot in the current format.
type State struct {
	Map    *partition.Map            `json:"Map"` // nil if there is no cluster yet
	Last   map[partition.NodeID]Last `json:"Last"`
	Barred []uint64                  `json:"Barred"`
	Gone   []partition.NodeID        `json:"Gone"`
}

// Last is the last command of a peer, and its result as a fsm.Refusal.
type Last struct {
	Incarnation partition.Incarnation `json:"Incarnation"`
	Number      uint64                `json:"Number"`
	Result      uint8                 `json:"Result"`
}

// ReadState decodes a snapshot. Its envelope is preceded by a 4-byte checksum of the Raft metadata.
func ReadState(b []byte) (*State, error) {
	r, err := openEnvelope(b[min(4, len(b)):])
	if err != nil {
		return nil, err
	}

	s := &State{Last: make(map[partition.NodeID]Last)}
	if r.Byte() == 1 {
		s.Map = r.readMap(s)
	}

	for _, id := range r.ids() {
		s.Barred = append(s.Barred, uint64(id))
	}
	s.Gone = r.ids()

	if s.Map != nil && r.End() != nil { // partitions that were given up
		for range r.Count(1) {
			if i, version := r.Uint(), partition.RingVersion(r.Uint()); i < uint64(len(s.Map.Rows)) {
				s.Map.Rows[i].ResetAt = version
			}
		}
	}
	return s, r.end("a snapshot")
}

func (r *reader) readMap(s *State) *partition.Map {
	m := &partition.Map{Cluster: partition.ClusterID(r.fixed()), Level: Level}
	m.Settings = partition.Settings{Partitions: int(r.Uint()), Replicas: int(r.Uint()), Hash: string(r.Bytes())}
	m.Version = partition.RingVersion(r.Uint())
	m.Timestamp = partition.Timestamp(r.Uint())
	m.Departing = r.fixed()

	m.Peers = make([]partition.Peer, r.Count(1))
	ids := make([]partition.NodeID, len(m.Peers))
	for i := range m.Peers {
		m.Peers[i], ids[i] = r.peer(s)
	}

	if m.Settings.Partitions < 1 || m.Settings.Partitions > partition.MaxPartitions {
		r.Fail()
		return nil
	}
	m.Rows = make([]partition.Row, m.Settings.Partitions)
	for i := range m.Rows {
		m.Rows[i] = partition.Row{
			Epoch:     partition.Epoch(r.Uint()),
			Term:      partition.Term(r.Uint()),
			Primary:   r.oneOf(ids),
			InSync:    r.someOf(ids),
			Target:    r.someOf(ids),
			MinInSync: int(r.Uint()),
		}
	}
	return m
}

// peer decodes a peer, and stores its last command in s.
func (r *reader) peer(s *State) (partition.Peer, partition.NodeID) {
	p := partition.Peer{
		ID:          r.node(),
		Name:        string(r.Bytes()),
		Address:     string(r.Bytes()),
		Incarnation: partition.Incarnation(r.Uint()),
		Level:       Level,
		State:       partition.PeerState(r.Byte()),
		Importing:   r.Byte() == 1,
		JoinID:      r.fixed(),
		UpAt:        partition.RingVersion(r.Uint()),
	}
	if p.State > partition.Leaving {
		p.State = partition.Leaving
		p.MarkedDown = true
	}

	s.Last[p.ID] = Last{partition.Incarnation(r.Uint()), r.Uint(), r.Byte()}
	return p, p.ID
}

// # The witness
//
// Pebble takes the first corrupt chunk of its newest WAL or manifest for a torn write, so corruption there loses writes
// without an error. The legacy release guarded against that: it recorded in a marker file, the witness, how much of
// both files was durable, and refused to start with less.

// Extent is how many bytes of a numbered file were durable.
type Extent struct {
	Number uint64
	Bytes  int64
}

// NoWitness is a witness marker that records no durable bytes.
const NoWitness = "0-0-0-0"

// Witness parses the value of the witness marker: the durable extents of the newest WAL and the newest manifest.
func Witness(text string) (wal, manifest Extent, err error) {
	n, err := fmt.Sscanf(text, "%d-%d-%d-%d", &wal.Number, &wal.Bytes, &manifest.Number, &manifest.Bytes)
	if n != 4 {
		return wal, manifest, fmt.Errorf("%w: the sync marker %q: %w", ErrCorrupt, text, err)
	}
	return wal, manifest, nil
}

// Both files consist of blocks of chunks. The end of a block is padded with zeros if no header fits there. A chunk is,
// with little-endian numbers,
//
//	crc 4 | length 2 | encoding 1 | payload                              in a manifest
//	crc 4 | length 2 | encoding 1 | WAL number 4 | synced 8 | payload    in a WAL
//
// where crc covers everything from encoding on, and length is that of the payload. The encoding is one of four
// consecutive numbers. A closed WAL ends with an empty chunk that has the next WAL's number.
const (
	blockBytes       = 32 << 10
	manifestHeader   = 7
	manifestEncoding = 1
	walHeader        = 19
	walEncoding      = 9
	endEncoding      = 5
	endLen           = 11

	chunkLenOffset      = 4
	chunkEncodingOffset = 6
	chunkEncodings      = 4
)

// ManifestEnd returns the offset of the first corrupt chunk of a manifest, or its length.
func ManifestEnd(file []byte) int {
	return chunksEnd(file, manifestHeader, manifestEncoding, func([]byte) bool { return true })
}

// WALEnd returns the offset of the first corrupt chunk of the WAL with that number, or its length.
func WALEnd(file []byte, number uint64) int {
	numberAt := func(chunk []byte) uint32 { return binary.LittleEndian.Uint32(chunk[manifestHeader:]) }
	at := chunksEnd(file, walHeader, walEncoding, func(chunk []byte) bool { return numberAt(chunk) == uint32(number) })
	if at+endLen <= len(file) && file[at+chunkEncodingOffset] == endEncoding && numberAt(file[at:]) == uint32(number)+1 {
		return len(file)
	}
	return at
}

// chunksEnd returns the offset of the first chunk that fails its checksum or does not belong to this file.
func chunksEnd(file []byte, header int, encoding byte, belongs func(chunk []byte) bool) (at int) {
	for at < len(file) {
		block := (at/blockBytes + 1) * blockBytes
		if block-at < header {
			at = block
			continue
		}

		rest := file[at:min(len(file), block)]
		if len(rest) < header {
			break
		}
		size := header + int(binary.LittleEndian.Uint16(rest[chunkLenOffset:]))
		if size > len(rest) || rest[chunkEncodingOffset]-encoding >= chunkEncodings || !belongs(rest) {
			break
		}

		sum := bits.RotateLeft32(crc32.Checksum(rest[chunkEncodingOffset:size], castagnoli), 17) + 0xa282ead8 // Pebble's masked CRC
		if binary.LittleEndian.Uint32(rest) != sum {
			break
		}
		at += size
	}
	return at
}
