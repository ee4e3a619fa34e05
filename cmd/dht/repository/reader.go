package repository

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sync/atomic"

	"pipelinedht/cmd/dht/objstore"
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
type Reader struct {
	data    dataReader
	prefix  []byte
	summary backupfile.Summary

	full       *manifest
	contents   *backupfile.Contents // of full
	increments *runFile             // nil for a full point
	bytesRead  atomic.Int64         // of full, in this pass
}

// Open verifies every object that a point needs. The Reader works until ctx ends. The caller closes it.
func Open(ctx context.Context, store objstore.Store, p Point, o OpenOptions) (*Reader, error) {
	lineage, err := readLineage(ctx, store, p)
	if err != nil {
		return nil, err
	}
	r := &Reader{prefix: []byte(o.Prefix), full: lineage[0]}
	r.data = dataReader{ctx, store, func(bytes int64) { r.bytesRead.Add(bytes) }}
	if !p.Full {
		r.increments, err = newRunFile(r.prefix)
		if err != nil {
			return nil, err
		}
	}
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
func (r *Reader) load(data dataReader, m *manifest) error {
	if m == r.full {
		contents, err := data.scan(m, nil)
		if err == nil {
			r.contents, r.summary = contents, contents.Summary
		}
		return err
	}
	if _, err := data.scan(m, r.increments.add); err != nil {
		return err
	}
	return r.increments.endIncrement()
}

// Summary implements backupfile.Source.
func (r *Reader) Summary() backupfile.Summary { return r.summary }

// Fraction returns how far Records has come, from 0 to 1. Any goroutine may call it.
func (r *Reader) Fraction() float64 { return float64(r.bytesRead.Load()) / float64(r.full.Data.Size) }

// Records implements backupfile.Source.
func (r *Reader) Records(fn backupfile.LineFunc) error {
	r.bytesRead.Store(0)
	if r.increments == nil {
		return r.readFull(func(_, line []byte, snapshot *backupfile.Marker) error { return fn(line, snapshot) })
	}
	m := newMerger(r.data.ctx, r.increments, r.summary.Partitions, fn)
	if err := r.readFull(m.add); err != nil {
		return err
	}
	return m.finish()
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
	if r.increments == nil {
		return nil
	}
	return r.increments.file.Close()
}
