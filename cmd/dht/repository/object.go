package repository

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/record/backupfile"
)

// maxRequests is the number of small objects that are read or deleted concurrently, to hide S3's latency.
const maxRequests = 16

// corruptionError reports a missing or corrupt object, as opposed to a temporary failure to read it.
type corruptionError struct{ object, problem string }

func (e corruptionError) Error() string { return e.object + " " + e.problem }

func missing(object string) error { return corruptionError{object, "is missing"} }

func damaged(object, why string) error { return corruptionError{object, "is corrupt: " + why} }

func isCorruption(err error) bool {
	_, ok := errors.AsType[corruptionError](err)
	return ok
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// digest is the size and checksum of an object's stored bytes. A CRC is enough, because the content has its own
// SHA-256.
type digest struct {
	Size   int64  `json:"size"`
	CRC32C uint32 `json:"crc32c"`
}

// Write implements io.Writer.
func (d *digest) Write(p []byte) (int, error) {
	d.Size += int64(len(p))
	d.CRC32C = crc32.Update(d.CRC32C, castagnoli, p)
	return len(p), nil
}

func openObject(ctx context.Context, store objstore.Store, name string) (io.ReadCloser, error) {
	object, err := store.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, missing(name)
	}
	return object, err
}

// readObject returns at most limit bytes of an object.
func readObject(ctx context.Context, store objstore.Store, name string, limit int64) ([]byte, error) {
	object, err := openObject(ctx, store, name)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	return io.ReadAll(io.LimitReader(object, limit))
}

// dataReader reads the data of points, and compares it with their manifests.
type dataReader struct {
	ctx    context.Context
	store  objstore.Store
	onRead func(bytes int64)
}

// read passes a point's data to parse, and verifies its checksum. parse must read to EOF.
func (r dataReader) read(m *manifest, parse func(io.Reader) error) error {
	name := m.ID + dataExt
	object, err := openObject(r.ctx, r.store, name)
	if err != nil {
		return err
	}
	defer object.Close()
	in := &meteredReader{dataReader: r, object: object}
	if m.followsPieces() {
		// Skip the backupfile.PiecesNotice that precedes the data. The meteredReader still checksums it, and records
		// any error.
		_, _ = io.CopyN(io.Discard, in, int64(len(backupfile.PiecesNotice)))
	}

	err = parse(in)
	switch {
	case in.err != nil:
		return fmt.Errorf("cannot read %s: %w", name, in.err)
	case errors.Is(err, backupfile.ErrDamaged):
		return damaged(name, err.Error())
	case err == nil && in.digest != m.Data:
		return damaged(name, "its checksum does not match its manifest")
	}
	return err
}

// scan reads and verifies a restore point's data, passing its lines to fn if that is not nil. It also checks that the
// data is the backup that m describes.
func (r dataReader) scan(m *manifest, fn backupfile.LineFunc) (c *backupfile.Contents, err error) {
	err = r.read(m, func(file io.Reader) error {
		c, err = backupfile.Scan(file, fn)
		return err
	})
	if err != nil {
		return nil, err
	}
	if c.IsIncrement == m.isWholeFile() || c.Cluster != m.Cluster || c.Prefix != string(m.Prefix) || c.Partitions != m.Partitions {
		return nil, damaged(m.ID+dataExt, "it is not the backup that its manifest describes")
	}
	return c, nil
}

// meteredReader checksums an object and reports progress. It records errors from the store, which a parser would
// misreport as corruption.
type meteredReader struct {
	dataReader
	object io.Reader
	digest digest
	err    error
}

// Read implements io.Reader.
func (r *meteredReader) Read(p []byte) (int, error) {
	n, err := io.TeeReader(r.object, &r.digest).Read(p)
	r.onRead(int64(n))
	if err == nil {
		err = r.ctx.Err()
	}
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}
