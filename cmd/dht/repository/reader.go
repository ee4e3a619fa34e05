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

// OpenOptions configures Open.
type OpenOptions struct {
	// Prefix limits the Reader to the keys that start with it.
	Prefix string
	// Progress, if not nil, is told how many bytes have been verified.
	Progress func(done, total int64)
}

// Reader reads a point as if it were a full backup. It streams the full backup of the point's chain, and merges the
// increments into it from a temporary file. So each key comes once, however often it has changed.
//
// To undo a mistake, a restore makes up to four passes over a prefix that is usually a small part of the full backup. So
// if there is room, the verification copies that part into the temporary file, and the full backup is read only once.
type Reader struct {
	data      dataReader
	prefix    []byte
	summary   backupfile.Summary
	copyLimit int64 // how many bytes the copy of the prefix may take

	full     *manifest
	contents *backupfile.Contents // of full
	runs     *runFile             // the copy and the increments; nil if there is neither
	isCopied bool                 // runs has all that is wanted of full

	// The progress of this pass.
	bytesRead        atomic.Int64 // of full, unless isCopied
	partitionsMerged atomic.Int64 // if isCopied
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
	r := &Reader{prefix: []byte(o.Prefix), copyLimit: copyLimit, full: lineage[0]}
	r.data = dataReader{ctx, store, func(bytes int64) { r.bytesRead.Add(bytes) }}
	if err := readEach(ctx, store, lineage, o.Progress, r.load); err != nil {
		r.Close()
		return nil, err
	}
	r.summary.Time = p.Time
	if !p.Full || o.Prefix != "" {
		r.summary.Keys = -1
	}
	return r, nil
}

// readLineage returns the manifests from a full point up to p.
func readLineage(ctx context.Context, store objstore.Store, p Point) (lineage []*manifest, err error) {
	c, err := readCatalog(ctx, store, chainName(p.chain)+"/")
	if err != nil {
		return nil, err
	}
	points := slices.DeleteFunc(slices.Concat(c.chains...), func(other Point) bool { return other.index > p.index })
	all, err := readManifests(ctx, store, points)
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

// load verifies the next point of the lineage.
func (r *Reader) load(data dataReader, m *manifest) (err error) {
	if m == r.full {
		return r.loadFull(data)
	}
	if r.runs == nil {
		r.runs, err = newRunFile(r.prefix)
		if err != nil {
			return err
		}
	}
	if _, err := data.scan(m, r.runs.add); err != nil {
		return err
	}
	return r.runs.endPoint()
}

// errNoCopy means that a copy of the prefix is too large, or would be the whole backup.
var errNoCopy = errors.New("the prefix is not copied")

// loadFull verifies the full backup, and tries to copy the prefix. The copy only saves time, so its failure is no error.
func (r *Reader) loadFull(data dataReader) (err error) {
	copyErr := errNoCopy
	if len(r.prefix) > len(r.full.Prefix) {
		r.runs, copyErr = newRunFile(r.prefix)
	}
	r.contents, err = data.scan(r.full, func(line []byte, snapshot *backupfile.Marker) error {
		if copyErr == nil {
			copyErr = r.copyLine(line, snapshot)
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.summary = r.contents.Summary
	r.isCopied = copyErr == nil && r.runs.endPoint() == nil
	if !r.isCopied {
		_ = r.Close() // nothing will be read from that file
		r.runs = nil
	}
	return nil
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
	if r.isCopied {
		return float64(r.partitionsMerged.Load()) / float64(r.summary.Partitions)
	}
	return float64(r.bytesRead.Load()) / float64(r.full.Data.Size)
}

// Records implements backupfile.Source.
func (r *Reader) Records(fn backupfile.LineFunc) error {
	r.bytesRead.Store(0)
	if r.runs == nil {
		return r.readFull(func(_, line []byte, snapshot *backupfile.Marker) error { return fn(line, snapshot) })
	}
	m := newMerger(r.data.ctx, r.runs, r.summary.Partitions, fn)
	if !r.isCopied {
		if err := r.readFull(m.add); err != nil {
			return err
		}
	}
	return m.finish(func(partition int) { r.partitionsMerged.Store(int64(partition)) })
}

// readFull calls fn with the records of the full backup that have the prefix.
func (r *Reader) readFull(fn func(key, line []byte, snapshot *backupfile.Marker) error) error {
	return r.data.read(r.full, func(file io.Reader) error {
		return r.contents.Records(file, func(line []byte, snapshot *backupfile.Marker) error {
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
