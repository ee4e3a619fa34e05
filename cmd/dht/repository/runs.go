package repository

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"

	"pipelinedht/httpapi/client/tempfile"
	"pipelinedht/httpapi/record/backupfile"
)

// runBlockBytes is the unit of compression. A merge holds one block of each increment.
const runBlockBytes = 8 << 10

// runFile is a temporary file that holds a chain's increments for an external merge, and optionally one key prefix of
// the full backup. A run is one point's records for one partition, sorted by key. Each run links to its partition's
// previous run, so the in-memory index does not grow with the chain.
//
// A run is an S2 stream. It starts with three varints: the previous run's offset and size, and this run's time in Unix
// milliseconds. Each record is then two varints, the lengths of the key and the NDJSON line, followed by the key and
// the line. A delete has an empty line.
type runFile struct {
	file   *os.File
	prefix []byte       // only keys with this prefix are stored
	newest map[int]link // each partition's newest run

	out     countingWriter
	s2      *s2.Writer
	adding  map[int]link // the current point's runs; a retried partition replaces its earlier attempt
	current int          // the partition whose run is being written, or noPartition
	scratch []byte
}

const noPartition = -1

// extent locates a run in the file. The zero value means no run.
type extent struct{ offset, size int64 }

// link is the head of a partition's list of runs.
type link struct {
	extent
	isWhole bool // the oldest run is a complete snapshot, which replaces the full backup's records
}

type countingWriter struct {
	buffer *bufio.Writer
	size   int64
}

// Write implements io.Writer.
func (w *countingWriter) Write(p []byte) (int, error) {
	w.size += int64(len(p))
	return w.buffer.Write(p)
}

func newRunFile(prefix []byte) (*runFile, error) {
	file, err := tempfile.Create("", "dht-restore-")
	if err != nil {
		return nil, explainTempError(err)
	}
	return &runFile{
		file: file, prefix: prefix, newest: make(map[int]link), adding: make(map[int]link), current: noPartition,
		out: countingWriter{buffer: bufio.NewWriterSize(file, 256<<10)},
		s2:  s2.NewWriter(nil, s2.WriterBlockSize(runBlockBytes), s2.WriterConcurrency(1)),
	}, nil
}

func explainTempError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot use a temporary file to merge the incremental backups: %w; set TMPDIR to a directory with more space", err)
}

// add appends the next line of a point's data.
func (f *runFile) add(line []byte, snapshot *backupfile.Marker) error {
	if backupfile.IsMarker(line) {
		return f.startRun(snapshot)
	}

	// A truncated line may have no key. Either a retry of the partition replaces this run, or the merge rejects the
	// empty key.
	key, err := backupfile.Key(line)
	if err == nil && !bytes.HasPrefix(key, f.prefix) {
		return nil
	}

	if backupfile.IsDelete(line) {
		line = nil
	}
	return cmp.Or(f.writeNumbers(int64(len(key)), int64(len(line))), f.write(key), f.write(line))
}

func (f *runFile) startRun(snapshot *backupfile.Marker) error {
	if err := f.endRun(); err != nil {
		return err
	}
	f.current = *snapshot.Partition
	previous := f.newest[f.current]
	if !snapshot.IsChanges() {
		previous = link{isWhole: true}
	}
	f.adding[f.current] = link{extent{offset: f.out.size}, previous.isWhole}
	f.s2.Reset(&f.out)
	return f.writeNumbers(previous.offset, previous.size, snapshot.Time.UnixMilli())
}

func (f *runFile) endRun() error {
	if f.current == noPartition {
		return nil
	}
	err := f.s2.Flush()
	run := f.adding[f.current]
	run.size = f.out.size - run.offset
	f.adding[f.current] = run
	f.current = noPartition
	return explainTempError(err)
}

// endPoint flushes the current point's runs, and makes them visible to a merge.
func (f *runFile) endPoint() error {
	if err := f.endRun(); err != nil {
		return err
	}
	maps.Copy(f.newest, f.adding)
	clear(f.adding)
	return explainTempError(f.out.buffer.Flush())
}

// endPointWithout is like endPoint, but discards the current point's runs for the partitions that isDropped selects.
func (f *runFile) endPointWithout(isDropped func(partition int) bool) error {
	if err := f.endRun(); err != nil {
		return err
	}
	maps.DeleteFunc(f.adding, func(p int, _ link) bool { return isDropped(p) })
	return f.endPoint()
}

func (f *runFile) writeNumbers(numbers ...int64) error {
	f.scratch = f.scratch[:0]
	for _, n := range numbers {
		f.scratch = binary.AppendVarint(f.scratch, n)
	}
	return f.write(f.scratch)
}

func (f *runFile) write(p []byte) error {
	_, err := f.s2.Write(p)
	return explainTempError(err)
}

// cursor reads a run. It buffers only the current key, because one large value from each of a thousand runs might not
// fit into memory.
type cursor struct {
	buffer *bufio.Reader
	s2     *s2.Reader

	age       int // 0 for the newest run
	time      time.Time
	key       []byte
	lineBytes int64 // length of the current key's line, if it is still unread
}

func newCursor(age int) *cursor {
	return &cursor{age: age, buffer: bufio.NewReader(nil), s2: s2.NewReader(nil, s2.ReaderMaxBlockSize(runBlockBytes))}
}

// open positions the cursor before a run's first key, and returns the extent of the previous run.
func (c *cursor) open(f *runFile, run extent) (previous extent, err error) {
	c.buffer.Reset(io.NewSectionReader(f.file, run.offset, run.size))
	c.s2.Reset(c.buffer)

	var millis int64
	err = c.readNumbers(&previous.offset, &previous.size, &millis)
	c.time = time.UnixMilli(millis).UTC()
	c.lineBytes = 0
	return previous, err
}

// next moves to the next key, or returns io.EOF.
func (c *cursor) next() error {
	if err := c.s2.Skip(c.lineBytes); err != nil {
		return err
	}
	var keyBytes int64
	err := c.readNumbers(&keyBytes, &c.lineBytes)
	if err == nil {
		c.key, err = c.read(c.key, keyBytes)
	}
	return err
}

// readLine reads the line of the current key, and reuses the memory of buffer.
func (c *cursor) readLine(buffer []byte) ([]byte, error) {
	n := c.lineBytes
	c.lineBytes = 0
	return c.read(buffer, n)
}

func (c *cursor) read(buffer []byte, n int64) ([]byte, error) {
	buffer = slices.Grow(buffer[:0], int(n))[:n]
	_, err := io.ReadFull(c.s2, buffer)
	return buffer, err
}

func (c *cursor) readNumbers(numbers ...*int64) (err error) {
	for _, n := range numbers {
		*n, err = binary.ReadVarint(c.s2)
		if err != nil {
			return err
		}
	}
	return nil
}
