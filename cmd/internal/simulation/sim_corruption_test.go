package simulation

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/tests/harness"
)

// fileKind is a glob pattern that matches one kind of file in a data directory.
type fileKind string

const (
	sstableFiles  fileKind = "*.sst"
	walFiles      fileKind = "*.log"
	manifestFiles fileKind = "MANIFEST-*"
	optionsFiles  fileKind = "OPTIONS-*"
	raftFiles     fileKind = "raft.db"
)

type corruptionKind string

const (
	flippedBit  corruptionKind = "flipped bit"
	zeroedBlock corruptionKind = "zeroed block"
	readError   corruptionKind = "read error"
	shortFile   corruptionKind = "short file"
)

var (
	everyFileKind       = []fileKind{sstableFiles, walFiles, manifestFiles, optionsFiles, raftFiles}
	everyCorruptionKind = []corruptionKind{flippedBit, zeroedBlock, readError, shortFile}
)

const sectorBytes = 512

// corruption describes corrupt data at one offset of a file. For store files it is applied on each read, so it can be
// injected at any time.
type corruption struct {
	kind corruptionKind
	path string
	at   int64
}

// unreadableDisk is a sentinel that makes every read of the store fail.
var unreadableDisk = new(corruption)

// failReads makes a device unreadable until heal is called.
func (d *device) failReads() (heal func()) {
	former := d.corruption.Swap(unreadableDisk)
	return func() { d.corruption.Store(former) }
}

// apply corrupts p, which was read at offset off, and returns the result that the read should report.
func (f *corruption) apply(p []byte, off int64, err error) (int, error) {
	index := func(at int64) int { return int(min(max(at-off, 0), int64(len(p)))) }
	sector := f.at - f.at%sectorBytes
	from, to := index(sector), index(sector+sectorBytes)

	switch {
	case f.kind == flippedBit && index(f.at) < index(f.at+1):
		p[index(f.at)] ^= 1 << (f.at % 8)
	case f.kind == zeroedBlock:
		clear(p[from:to])
	case f.kind == readError && from < to:
		return from, syscall.EIO
	case f.kind == shortFile && index(f.at) < len(p):
		return index(f.at), io.EOF
	}
	return len(p), err
}

// corruptFS applies a device's corruption to the files read through it.
type corruptFS struct {
	vfs.FS
	device *device
}

func (s corruptFS) Open(path string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := s.FS.Open(path, o...)
	if err != nil {
		return nil, err
	}
	return &corruptFile{File: file, device: s.device, path: path}, nil
}

func (s corruptFS) Stat(path string) (vfs.FileInfo, error) {
	info, err := s.FS.Stat(path)
	if f := s.device.corruption.Load(); err == nil && f != nil && f.path == path && f.kind == shortFile {
		info = shortInfo{info, f.at}
	}
	return info, err
}

type shortInfo struct {
	vfs.FileInfo
	size int64
}

func (i shortInfo) Size() int64 { return i.size }

type corruptFile struct {
	vfs.File
	device *device
	path   string
	next   int64 // offset of the next Read
}

func (f *corruptFile) ReadAt(p []byte, off int64) (int, error) {
	corruption := f.device.corruption.Load()
	if corruption == unreadableDisk {
		return 0, syscall.EIO
	}

	n, err := f.File.ReadAt(p, off)
	if corruption != nil && corruption.path == f.path {
		return corruption.apply(p[:n], off, err)
	}
	return n, err
}

func (f *corruptFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.next)
	f.next += int64(n)
	return n, err
}

// damage corrupts one of a node's files at a random offset. It returns nil if it finds no non-empty file of that kind.
func (m *machines) damage(r *rand.Rand, name string, files fileKind, kind corruptionKind) *corruption {
	if files == raftFiles {
		return m.corruptRaftFile(r, name, kind)
	}

	d := m.disk(name)
	dir := datadir.StoreDir(filepath.Join(m.dir, name))
	names, err := d.files.List(dir)
	harness.Must(m.c.t, err)
	names = slices.DeleteFunc(names, func(name string) bool {
		matches, _ := filepath.Match(string(files), name)
		return !matches
	})
	if len(names) == 0 {
		return nil
	}

	slices.Sort(names)
	if files != sstableFiles {
		names = names[len(names)-1:] // only the newest file is in use
	}
	path := filepath.Join(dir, oneOf(r, names...))
	file, err := d.files.Open(path)
	if err != nil {
		return nil // Pebble has just deleted the file
	}
	defer file.Close()

	content, err := io.ReadAll(file)
	harness.Must(m.c.t, err)
	f := randomCorruption(r, kind, path, content)
	d.corruption.Store(f)
	return f
}

// corruptRaftFile modifies raft.db on disk, because bbolt memory-maps it. A read error is simulated by truncation, since
// both cause the same memory fault.
func (m *machines) corruptRaftFile(r *rand.Rand, name string, kind corruptionKind) *corruption {
	dir := filepath.Join(m.dir, name)
	generations, err := datadir.RaftGenerations(dir)
	harness.Must(m.c.t, err)
	path := filepath.Join(datadir.RaftDir(dir, slices.Max(generations)), string(raftFiles))
	content, err := os.ReadFile(path)
	harness.Must(m.c.t, err)

	f := randomCorruption(r, kind, path, content)
	if kind == readError || kind == shortFile {
		harness.Must(m.c.t, os.Truncate(path, f.at))
		return f
	}

	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	harness.Must(m.c.t, err)
	defer file.Close()

	f.apply(content, 0, nil)
	sector := f.at - f.at%sectorBytes
	_, err = file.WriteAt(content[sector:][:sectorBytes], sector)
	harness.Must(m.c.t, err)
	return f
}

// randomCorruption picks a non-zero byte to corrupt. It favors the end of the file, which holds a log's last record or an
// sstable's metadata.
func randomCorruption(r *rand.Rand, kind corruptionKind, path string, content []byte) *corruption {
	length := len(bytes.TrimRight(content, "\x00"))
	if length == 0 {
		return nil
	}

	at := length - 1 - r.IntN(oneOf(r, length, length, min(length, 100)))
	for content[at] == 0 {
		at++
	}
	return &corruption{kind, path, int64(at)}
}
