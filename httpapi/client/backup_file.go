package client

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/httpapi/record/lines"
	"pipelinedht/partition"
)

// A backup file is newline-delimited JSON, compressed with zstd:
//
//	{"event":"backup","format":1,"cluster":"6b28aaaff93e8e9e","partitions":1024,"time":"2026-12-23T16:40:00Z"}
//	{"event":"snapshot","partition":0,"cluster":"6b28aaaff93e8e9e","time":"2026-12-23T16:40:00Z","end":" "}
//	{"key":"users/7","value":"hello","etag":"1797…","modified":"2026-12-17T14:00:00Z"}
//	...
//	{"event":"end","keys":12345,"sha256":"…of all lines before"}
//
// Each partition is a point-in-time snapshot, and partitions may come in any order. If reading one breaks off, it
// is written again from its start, and readers ignore the incomplete attempt.
//
// A backup of a key prefix has it in "prefix64" on the first line. Releases that do not know this field still
// restore such a file correctly, because a restore never deletes a key. A consistent backup has "consistent":true
// there, and that of a node that has left its cluster "left":true.
//
// The field "end" of a snapshot marker is a terminator, one space, which the node appends to the snapshot's last
// line. (The event "end" is the file's trailer.) So the file itself proves that each partition is complete, even if
// a proxy has passed off a broken connection as the end of a response. Older releases send no terminator, and their
// snapshots are assumed to be complete.
//
// POST /db ignores the marker lines, so in an emergency it accepts a backup as it is:
//
//	zstd -dc FILE | curl ...

const backupFormat = 1

// marker is a line of a backup that is not a record.
type marker struct {
	Event      string     `json:"event"`
	Format     int        `json:"format,omitempty"`
	Partition  *int       `json:"partition,omitempty"`
	Cluster    string     `json:"cluster,omitempty"`
	Partitions int        `json:"partitions,omitempty"`
	Prefix     []byte     `json:"prefix64,omitempty"`
	Consistent bool       `json:"consistent,omitempty"`
	Left       bool       `json:"left,omitempty"`
	Keys       *int       `json:"keys,omitempty"`
	SHA256     string     `json:"sha256,omitempty"`
	Time       *time.Time `json:"time,omitempty"`
	End        string     `json:"end,omitempty"` // the terminator of the snapshot's last line
}

// isLastLine reports whether line may be the last one of the snapshot that m starts.
func (m *marker) isLastLine(line []byte) bool {
	return m.Event == "snapshot" && bytes.HasSuffix(line, []byte(m.End+"\n"))
}

// markerPrefix starts every marker, and no record.
const markerPrefix = `{"event":`

// backupWriter checksums and compresses a backup file. Its first error is sticky.
type backupWriter struct {
	zstd    *zstd.Encoder
	sum     hash.Hash
	midLine bool // the last byte written was not a newline
	err     error
}

func newBackupWriter(w io.Writer) (*backupWriter, error) {
	// Binary values are in base64, which is a third longer and has no repeats for zstd to match. Only entropy
	// coding of the literals wins that third back.
	literals := zstd.WithAllLitEntropyCompression(true)
	z, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), literals)
	return &backupWriter{zstd: z, sum: sha256.New()}, err
}

// Write implements io.Writer.
func (b *backupWriter) Write(text []byte) (int, error) {
	if b.err == nil && len(text) > 0 {
		b.sum.Write(text)
		_, b.err = b.zstd.Write(text)
		b.midLine = text[len(text)-1] != '\n'
	}
	return len(text), b.err
}

// endLine terminates a line that has broken off.
func (b *backupWriter) endLine() {
	if b.midLine {
		_, _ = b.Write([]byte("\n")) // b.err has the error
	}
}

func (b *backupWriter) writeMarker(m *marker) {
	line, err := json.Marshal(m)
	b.err = errors.Join(b.err, err)
	_, _ = b.Write(append(line, '\n')) // b.err has the error
}

// finish writes the trailer and flushes the file.
func (b *backupWriter) finish(keys int) error {
	b.writeMarker(&marker{Event: "end", Keys: &keys, SHA256: hex.EncodeToString(b.sum.Sum(nil))})
	return errors.Join(b.err, b.zstd.Close())
}

// OpenedBackup is a backup that OpenBackup has verified. Pass it to Client.Restore.
type OpenedBackup struct {
	Cluster string    // ID of the cluster that was backed up
	Time    time.Time // when the backup started
	Keys    int
	Prefix  string // the BackupOptions.Prefix; empty for a full backup
	// Consistent is true if the backup was made with BackupOptions.Consistent, by a release after 9655c15.
	Consistent bool
	// Left is true if the backup is of a node that had left its cluster, and so has only the keys that this node kept.
	// Releases up to 1b4f7b5d did not record that.
	Left bool

	file     io.ReadSeeker
	attempts []int // how many snapshots the file has of each partition; only the last one counts
}

// ErrDamaged means that a file is not a backup, or is truncated or corrupt.
var ErrDamaged = errors.New("the file is not a complete backup")

// OpenBackup reads a whole backup and verifies its checksum and completeness. After ErrDamaged, nothing in the
// file can be trusted. A restore reads file again, so it must stay open.
func OpenBackup(file io.ReadSeeker) (*OpenedBackup, error) {
	b := &OpenedBackup{file: file}
	var snapshot marker // of the current partition
	current := 0        // the partition being read
	var keys []int      // by partition
	var complete []bool // by partition
	trailer, err := b.read(func(line []byte, m *marker) error {
		switch {
		case m.Event == "backup":
			b.Cluster, b.Time, b.Prefix, b.attempts = m.Cluster, *m.Time, string(m.Prefix), make([]int, m.Partitions)
			b.Consistent, b.Left = m.Consistent, m.Left
			keys, complete = make([]int, m.Partitions), make([]bool, m.Partitions)
			return nil
		case m.Event == "snapshot":
			snapshot, current = *m, *m.Partition
			b.attempts[current]++
			keys[current] = 0
		default:
			keys[current]++
		}
		complete[current] = snapshot.isLastLine(line)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, n := range keys {
		b.Keys += n
	}
	if trailer.Keys == nil || *trailer.Keys != b.Keys || slices.Contains(complete, false) {
		return nil, fmt.Errorf("%w: it lacks keys", ErrDamaged)
	}
	return b, nil
}

// BackupCluster returns the ID of the cluster that a backup is of. It reads only the start of file, so the rest may be
// damaged.
func BackupCluster(file io.ReadSeeker) (cluster string, err error) {
	errFound := errors.New("found")
	_, err = (&OpenedBackup{file: file}).read(func(_ []byte, first *marker) error {
		cluster = first.Cluster
		return errFound
	})
	if err != errFound {
		return "", err
	}
	return cluster, nil
}

// read calls fn with each line but the trailer, which it verifies and returns. m is empty for a record.
func (b *OpenedBackup) read(fn func(line []byte, m *marker) error) (trailer marker, err error) {
	if _, err := b.file.Seek(0, io.SeekStart); err != nil {
		return trailer, err
	}
	const window = 8 << 20 // limits the memory even if the frame header is corrupt
	z, err := zstd.NewReader(b.file, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
	if err != nil {
		return trailer, err
	}
	defer z.Close()
	in, sum := bufio.NewReaderSize(z, 64<<10), sha256.New()
	for partitions := 0; ; {
		line, err := lines.Read(in)
		switch {
		case err == io.EOF, errors.Is(err, io.ErrUnexpectedEOF):
			return trailer, fmt.Errorf("%w: it is truncated", ErrDamaged)
		case errors.Is(err, zstd.ErrMagicMismatch):
			return trailer, fmt.Errorf("%w: dht backup did not write it; for the output of dht export, use dht import", ErrDamaged)
		case err != nil:
			return trailer, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		m, err := parseMarker(line, partitions)
		if err != nil {
			return trailer, err
		}
		partitions = max(partitions, m.Partitions)
		if m.Event == "end" {
			if m.SHA256 != hex.EncodeToString(sum.Sum(nil)) {
				return trailer, fmt.Errorf("%w: its checksum is wrong", ErrDamaged)
			}
			if _, err := in.ReadByte(); err != io.EOF {
				return trailer, fmt.Errorf("%w: there is data after its end", ErrDamaged)
			}
			return m, nil
		}
		sum.Write(line)
		if err := fn(line, &m); err != nil {
			return trailer, err
		}
	}
}

// parseMarker parses a line of a backup, and returns an empty marker for a record. partitions is the number of
// partitions, or 0 for the first line.
func parseMarker(line []byte, partitions int) (m marker, err error) {
	if bytes.HasPrefix(line, []byte(markerPrefix)) {
		err = json.Unmarshal(line, &m)
	}
	isFirst := partitions == 0
	switch {
	case err != nil:
		return m, fmt.Errorf("%w: %.200s", ErrDamaged, err) // err may quote the whole line
	case isFirst && m.Event == "backup" && m.Format > backupFormat:
		return m, fmt.Errorf("the backup has format %d, and this release reads up to %d: use a newer release", m.Format, backupFormat)
	case isFirst != (m.Event == "backup"), isFirst && (m.Partitions < 1 || m.Partitions > partition.MaxPartitions || m.Time == nil),
		m.Event == "snapshot" && (m.Time == nil || m.Partition == nil || *m.Partition < 0 || *m.Partition >= partitions):
		return m, fmt.Errorf("%w: it has an invalid line", ErrDamaged)
	}
	return m, nil
}
