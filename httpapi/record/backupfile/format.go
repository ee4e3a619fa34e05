// Package backupfile reads and writes the file of a backup. It is implementation, and not offered to other programs.
//
// The file is newline-delimited JSON, compressed with zstd in one or more frames:
//
//	{"event":"backup","format":1,"cluster":"6b28aaaff93e8e9e","partitions":1024,"time":"2026-12-23T16:40:00Z"}
//	{"event":"snapshot","partition":0,"cluster":"6b28aaaff93e8e9e","time":"2026-12-23T16:40:00Z","end":" "}
//	{"key":"users/7","value":"hello","etag":"1797…","modified":"2026-12-17T14:00:00Z"}
//	...
//	{"event":"end","keys":12345,"sha256":"…of all lines before"}
//
// Each partition is a point-in-time snapshot with its keys in ascending order, and partitions may come in any order. If
// reading one breaks off, it is written again from its start, and readers ignore the incomplete attempt.
//
// A backup of a key prefix has it in "prefix64" on the first line. Releases that do not know this field still
// restore such a file correctly, because they never delete a key. A consistent backup has "consistent":true
// there, and that of a node that has left its cluster "left":true. "lost_at" is the ring version at which an operator
// last gave up data of the cluster, or 0. Releases before 0.32.0 may leave it out.
//
// The field "end" of a snapshot marker is a terminator, one space, which the node appends to the snapshot's last
// line. (The event "end" is the file's trailer.) So the file itself proves that each partition is complete, even if
// a proxy has passed off a broken connection as the end of a response. Older releases send no terminator, and their
// snapshots are assumed to be complete.
//
// POST /db ignores the marker lines, so in an emergency it accepts a backup as it is:
//
//	zstd -dc FILE | curl ...
//
// # Increments
//
// An increment has format 2, so that no release takes it for a whole backup. It leaves out the partitions that have not
// changed since the previous backup. A partition with the event "changes" in place of "snapshot" has only the keys that
// have changed, and for a deleted key the line {"key":"users/7","op":"delete"}. A snapshot replaces its partition.
package backupfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// The values of Marker.Format.
const (
	FullFormat      = 1
	IncrementFormat = 2
)

// ErrDamaged means that a file is not a backup, or is truncated or corrupt.
var ErrDamaged = errors.New("the file is not a complete backup")

// Marker is a line of a backup that is not a record.
type Marker struct {
	Event      string     `json:"event"`
	Format     int        `json:"format,omitempty"`
	Partition  *int       `json:"partition,omitempty"`
	Cluster    string     `json:"cluster,omitempty"`
	Partitions int        `json:"partitions,omitempty"`
	Prefix     []byte     `json:"prefix64,omitempty"`
	Consistent bool       `json:"consistent,omitempty"`
	Left       bool       `json:"left,omitempty"`
	LostAt     *uint64    `json:"lost_at,omitempty"`
	Keys       *int       `json:"keys,omitempty"`
	SHA256     string     `json:"sha256,omitempty"`
	Time       *time.Time `json:"time,omitempty"`
	End        string     `json:"end,omitempty"` // the terminator of the snapshot's last line
}

// IsChanges reports whether m starts a partition's incremental changes instead of a full snapshot.
func (m *Marker) IsChanges() bool { return m.Event == "changes" }

func (m *Marker) startsPartition() bool { return m.Event == "snapshot" || m.IsChanges() }

// IsLastLine reports whether line may be the last one of the snapshot that m starts.
func (m *Marker) IsLastLine(line []byte) bool {
	return m.startsPartition() && bytes.HasSuffix(line, []byte(m.End+"\n"))
}

// IsMarker reports whether line is a marker instead of a record.
func IsMarker(line []byte) bool { return bytes.HasPrefix(line, []byte(`{"event":`)) }

// IsDelete reports whether a line of an increment stands for a deleted key.
func IsDelete(line []byte) bool {
	return bytes.HasSuffix(bytes.TrimSpace(line), []byte(`,"op":"delete"}`)) // cannot match inside a string, where quotes are escaped
}

// Key returns the key of a record or a delete. It may alias line.
func Key(line []byte) ([]byte, error) {
	// Most keys have no escapes, and then the value need not be decoded.
	if rest, ok := bytes.CutPrefix(line, []byte(`{"key":"`)); ok {
		key, _, isClosed := bytes.Cut(rest, []byte(`"`))
		if isClosed && bytes.IndexByte(key, '\\') < 0 {
			return key, nil
		}
	}
	r, err := record.Parse(line)
	return []byte(r.Key), err
}

var errInvalidLine = fmt.Errorf("%w: it has an invalid line", ErrDamaged)

func parseMarker(line []byte) (*Marker, error) {
	if !IsMarker(line) {
		return nil, errInvalidLine
	}
	m := new(Marker)
	if err := json.Unmarshal(line, m); err != nil {
		return nil, fmt.Errorf("%w: %.200s", ErrDamaged, err) // err may quote the whole line
	}
	return m, nil
}

func parseHeader(line []byte) (*Marker, error) {
	m, err := parseMarker(line)
	switch {
	case err != nil:
		return nil, err
	case m.Event == "backup" && m.Format > IncrementFormat:
		return nil, fmt.Errorf("the backup has format %d, and this release reads up to %d: use a newer release", m.Format, IncrementFormat)
	case m.Event != "backup", m.Partitions < 1, m.Partitions > partition.MaxPartitions, m.Time == nil:
		return nil, errInvalidLine
	}
	return m, nil
}

// isSnapshotOf reports whether m is a valid start of a snapshot in the file with this header.
func (m *Marker) isSnapshotOf(header *Marker) bool {
	if m.IsChanges() && header.Format != IncrementFormat {
		return false
	}
	return m.startsPartition() && m.Time != nil && m.Partition != nil && *m.Partition >= 0 && *m.Partition < header.Partitions
}
