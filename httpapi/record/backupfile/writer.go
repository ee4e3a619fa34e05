package backupfile

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"hash"
	"io"
	"runtime"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// frameBytes is how much text goes into one zstd frame.
	frameBytes = 1 << 20
	// maxCompressors limits concurrent compression, and so memory use. More compressors would only wait for the
	// sequential checksum.
	maxCompressors = 8
)

// Writer checksums and compresses a backup file. It compresses several frames in parallel with computing the checksum.
// Only the caller's goroutine writes to the output, so a Writer may be abandoned at any time. Its first error is
// sticky.
type Writer struct {
	out  io.Writer
	zstd *zstd.Encoder
	sum  hash.Hash

	filling  *frame
	inFlight chan *frame   // oldest first
	hashed   chan struct{} // closed once every frame before the current one has been added to sum
	midLine  bool          // the last byte written was not a newline
	err      error
}

type frame struct {
	text, compressed []byte
	work             sync.WaitGroup
}

// NewWriter returns a Writer whose first line must be the header.
func NewWriter(out io.Writer) (*Writer, error) {
	compressors := min(runtime.GOMAXPROCS(0), maxCompressors)
	// Base64 makes binary values a third longer, and has no repeated sequences for zstd to match. Only entropy coding
	// of the literals removes that overhead.
	literals := zstd.WithAllLitEntropyCompression(true)
	z, err := zstd.NewWriter(nil, literals, zstd.WithEncoderConcurrency(compressors), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithWindowSize(frameBytes))

	w := &Writer{
		out: out, zstd: z, sum: sha256.New(),
		filling: new(frame), inFlight: make(chan *frame, compressors+1), hashed: make(chan struct{}),
	}
	close(w.hashed) // the first frame has no predecessor to wait for
	return w, err
}

// Err returns the first error.
func (w *Writer) Err() error { return w.err }

// Write implements io.Writer.
func (w *Writer) Write(text []byte) (int, error) {
	for rest := text; len(rest) > 0 && w.err == nil; {
		n := min(len(rest), frameBytes-len(w.filling.text))
		w.filling.text = append(w.filling.text, rest[:n]...)
		w.midLine = rest[n-1] != '\n'
		rest = rest[n:]
		if len(w.filling.text) == frameBytes {
			w.endFrame()
		}
	}
	return len(text), w.err
}

// endFrame starts compressing and hashing the current frame in the background, and begins a new frame.
func (w *Writer) endFrame() {
	f := w.filling
	previous := w.hashed
	hashed := make(chan struct{})

	f.work.Go(func() { f.compressed = w.zstd.EncodeAll(f.text, f.compressed[:0]) })
	f.work.Go(func() {
		<-previous
		w.sum.Write(f.text)
		close(hashed)
	})
	w.hashed = hashed

	w.inFlight <- f
	if len(w.inFlight) < cap(w.inFlight) {
		w.filling = new(frame)
	} else {
		w.filling = w.flushOldest()
	}
}

// flushOldest writes a frame to the output, and returns it for reuse.
func (w *Writer) flushOldest() *frame {
	f := <-w.inFlight
	f.work.Wait()
	if w.err == nil {
		_, w.err = w.out.Write(f.compressed)
	}
	f.text = f.text[:0]
	return f
}

// EndLine writes a newline if the last line is incomplete.
func (w *Writer) EndLine() {
	if w.midLine {
		_, _ = w.Write([]byte("\n")) // w.err has the error
	}
}

func (w *Writer) WriteMarker(m *Marker) {
	line, err := json.Marshal(m)
	w.err = errors.Join(w.err, err)
	_, _ = w.Write(append(line, '\n')) // w.err has the error
}

// Finish writes the trailer and flushes the file. keys counts the records and deletes of the complete snapshots.
func (w *Writer) Finish(keys int) error {
	w.endFrame()
	<-w.hashed

	w.WriteMarker(&Marker{Event: "end", Keys: &keys, SHA256: hex.EncodeToString(w.sum.Sum(nil))})
	w.endFrame()
	for len(w.inFlight) > 0 {
		w.flushOldest()
	}
	return w.err
}
