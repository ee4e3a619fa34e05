package repository

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"sync/atomic"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/client/tempfile"
	"pipelinedht/httpapi/record/backupfile"
)

type OpenOptions struct {
	// Prefix limits the Reader to the keys that start with it.
	Prefix string
	// Progress, if not nil, receives the number of bytes verified so far.
	Progress func(done, total int64)
}

// Reader reads a point as if it were a full backup. It streams the chain's full backup, and merges in the increments
// from a temporary file, so each key appears once.
//
// A restore of a prefix makes up to four passes over what is usually a small part of the backup. If there is enough
// free space, Open therefore copies that prefix into the temporary file while verifying, and the full backup is read
// only once.
type Reader struct {
	data      dataReader
	prefix    []byte
	summary   backupfile.Summary
	copyLimit int64 // maximum bytes for the prefix's copy in the temporary file

	bases  []*base
	baseOf map[int]*base // keyed by partition
	runs   *runFile      // holds the copied prefix and the increments; nil if there are none

	// Progress of the current call to Records.
	streamedBytes    int64        // total size of the full backup's objects that each pass reads from the store
	bytesRead        atomic.Int64 // how much of streamedBytes has been read
	partitionsMerged atomic.Int64
}

// base is an object that holds the initial snapshot of some partitions: either a one-file full backup or a piece. A
// piece's changes to earlier partitions are treated as an increment.
type base struct {
	*manifest
	contents *backupfile.Contents
	isCopied bool // all records under Reader.prefix were copied to the temporary file
}

// Open verifies every object that a point needs. The Reader works until ctx ends. The caller closes it.
func Open(ctx context.Context, store objstore.Store, p Point, o OpenOptions) (*Reader, error) {
	return open(ctx, store, p, o, tempfile.Allowance(tempfile.FreeSpace(os.TempDir())))
}

func open(ctx context.Context, store objstore.Store, p Point, o OpenOptions, copyLimit int64) (*Reader, error) {
	lineage, err := readLineage(ctx, store, p)
	if err != nil {
		return nil, err
	}

	r := &Reader{prefix: []byte(o.Prefix), copyLimit: copyLimit, baseOf: make(map[int]*base)}
	r.data = dataReader{ctx, store, func(bytes int64) { r.bytesRead.Add(bytes) }}
	if err := readEach(ctx, store, lineage, o.Progress, r.load); err != nil {
		r.Close()
		return nil, err
	}

	r.summary.Time = p.Time
	if len(lineage) > 1 || o.Prefix != "" {
		r.summary.Keys = -1
	}
	return r, nil
}

// readLineage returns the manifests of p and all its ancestors, oldest first.
func readLineage(ctx context.Context, store objstore.Store, p Point) (lineage []*manifest, err error) {
	points, err := listUpTo(ctx, store, p)
	if err != nil {
		return nil, err
	}
	all, err := readManifests(ctx, store, withPieces(points))
	if err != nil {
		return nil, err
	}

	m, err := all.get(p.ID)
	for m != nil {
		lineage = append(lineage, m)
		m, err = all.parent(m)
	}
	slices.Reverse(lineage)
	return lineage, err
}

// load verifies one of the objects that the restore point depends on, and copies its incremental changes to the
// temporary file. Objects must be loaded oldest first.
func (r *Reader) load(data dataReader, m *manifest) (err error) {
	if m.followsPieces() && len(r.baseOf) != m.Partitions {
		return lacksPartitions(m)
	}
	if r.runs == nil && m.Parent != "" {
		r.runs, err = newRunFile(r.prefix)
		if err != nil {
			return err
		}
	}
	if m.isWholeFile() || m.isPiece() {
		return r.loadBase(data, &base{manifest: m})
	}

	if _, err := data.scan(m, r.runs.add); err != nil {
		return err
	}
	return r.runs.endPoint()
}

// errNoCopy means that the prefix is not copied to the temporary file, because it is too large or covers the whole
// backup.
var errNoCopy = errors.New("the prefix is not copied")

// loadBase verifies a full backup or one of its pieces, and tries to copy the records under r.prefix to the temporary
// file. The copy is only an optimization, so failing to make it is not an error.
func (r *Reader) loadBase(data dataReader, b *base) (err error) {
	copyErr := r.beginCopy(b)
	b.contents, err = data.scan(b.manifest, func(line []byte, snapshot *backupfile.Marker) error {
		p := *snapshot.Partition
		if r.baseOf[p] == nil {
			r.baseOf[p] = b
		}
		switch {
		case r.baseOf[p] != b:
			return r.runs.add(line, snapshot)
		case snapshot.IsChanges():
			return damaged(b.ID+dataExt, "it has changes to a partition that is in no earlier piece")
		case copyErr == nil:
			copyErr = r.copyLine(line, snapshot)
		}
		return nil
	})
	if err != nil {
		return err
	}

	r.summary = b.contents.Summary
	r.bases = append(r.bases, b)
	b.isCopied = copyErr == nil && r.runs.endPoint() == nil
	if b.isCopied {
		return nil
	}

	r.streamedBytes += b.Data.Size
	if len(r.bases) > 1 {
		return r.runs.endPointWithout(func(p int) bool { return r.baseOf[p] == b })
	}
	_ = r.Close() // the temporary file holds only the failed copy
	r.runs = nil
	return nil
}

func (r *Reader) beginCopy(b *base) (err error) {
	hasFailedBefore := r.streamedBytes > 0
	if len(r.prefix) <= len(b.Prefix) || hasFailedBefore {
		return errNoCopy
	}
	if r.runs == nil {
		r.runs, err = newRunFile(r.prefix)
	}
	return err
}

func (r *Reader) copyLine(line []byte, snapshot *backupfile.Marker) error {
	if r.runs.out.size >= r.copyLimit {
		return errNoCopy
	}
	return r.runs.add(line, snapshot)
}

// Summary implements backupfile.Source.
func (r *Reader) Summary() backupfile.Summary { return r.summary }

// Fraction returns how far Records has come, from 0 to 1. Any goroutine may call it.
func (r *Reader) Fraction() float64 {
	if r.streamedBytes == 0 {
		return float64(r.partitionsMerged.Load()) / float64(r.summary.Partitions)
	}
	return float64(r.bytesRead.Load()) / float64(r.streamedBytes)
}

// Records implements backupfile.Source.
func (r *Reader) Records(fn backupfile.LineFunc) error {
	r.bytesRead.Store(0)
	if r.runs == nil {
		return r.readFull(func(_, line []byte, snapshot *backupfile.Marker) error { return fn(line, snapshot) })
	}
	m := newMerger(r.data.ctx, r.runs, r.summary.Partitions, fn)
	if err := r.readFull(m.add); err != nil {
		return err
	}
	return m.finish(func(partition int) { r.partitionsMerged.Store(int64(partition)) })
}

type keyFunc func(key, line []byte, snapshot *backupfile.Marker) error

// readFull calls fn for the full backup's records with the prefix, skipping bases that were copied to the temporary
// file.
func (r *Reader) readFull(fn keyFunc) error {
	for _, b := range r.bases {
		if b.isCopied {
			continue
		}
		if err := r.readBase(b, fn); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) readBase(b *base, fn keyFunc) error {
	return r.data.read(b.manifest, func(file io.Reader) error {
		return b.contents.Records(file, func(line []byte, snapshot *backupfile.Marker) error {
			if r.baseOf[*snapshot.Partition] != b {
				return nil
			}
			key, err := backupfile.Key(line)
			if err != nil || !bytes.HasPrefix(key, r.prefix) {
				return err
			}
			return fn(key, line, snapshot)
		})
	})
}

// Close deletes the temporary file.
func (r *Reader) Close() error {
	if r.runs == nil {
		return nil
	}
	return r.runs.file.Close()
}
