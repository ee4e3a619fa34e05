package data

import (
	"bufio"
	"context"
	"io"
	"os"
	"time"
)

// maxRowDelay is how long a row from a stream may wait for others to fill its window or batch.
const maxRowDelay = time.Second

// streamReader reads an input that may block indefinitely, such as a pipe. While a read is blocked, rows are still sent and
// results reported, and a pipeline error aborts the read.
type streamReader struct {
	from   *bufio.Reader // an abandoned read must not write to the caller's buffer
	sorter *sorter

	read    context.Context // done when from has data, or readErr is set; nil if no read has been started
	readErr error
}

func newStreamReader(from io.Reader, s *sorter) *streamReader {
	return &streamReader{from: bufio.NewReaderSize(from, 64<<10), sorter: s}
}

// mayStall reports whether reads may block indefinitely. Only regular files and folders opened by name are exempt.
func mayStall(in io.Reader) bool {
	file, isFile := in.(*os.File)
	if !isFile {
		return true
	}
	info, err := file.Stat()
	return err == nil && !info.IsDir() && !info.Mode().IsRegular()
}

// Read implements io.Reader.
func (r *streamReader) Read(p []byte) (int, error) {
	rows := r.sorter.pipeline
	if rows.err != nil {
		return 0, rows.err
	}

	read := r.startRead()
	if err := r.sendIfDue(read); err != nil {
		return 0, err
	}
	if err := rows.finishUntil(read.Done()); err != nil {
		return 0, err
	}

	r.read = nil
	if r.readErr != nil {
		return 0, r.readErr
	}
	return r.from.Read(p)
}

// startRead waits for data in the background, unless it does so already.
func (r *streamReader) startRead() context.Context {
	if r.read == nil {
		read, endRead := context.WithCancel(context.Background())
		r.read = read
		go func() {
			defer endRead()
			_, r.readErr = r.from.Peek(1)
		}()
	}
	return r.read
}

// isOverdue implements importfile.Options.IsOverdue.
func (r *streamReader) isOverdue() bool {
	if r.sorter.unsentSince.IsZero() {
		r.sorter.unsentSince = time.Now()
	}
	due := r.sorter.unsentSince.Add(maxRowDelay)
	wait, cancel := context.WithDeadline(r.startRead(), due)
	defer cancel()

	<-wait.Done()
	return !time.Now().Before(due)
}

// sendIfDue sends the waiting rows if they reach maxRowDelay before the read ends.
func (r *streamReader) sendIfDue(read context.Context) error {
	if r.sorter.unsentSince.IsZero() {
		return nil
	}
	due := r.sorter.unsentSince.Add(maxRowDelay)
	wait, cancel := context.WithDeadline(read, due)
	defer cancel()

	if err := r.sorter.pipeline.finishUntil(wait.Done()); err != nil || time.Now().Before(due) {
		return err
	}
	return r.sorter.sendAll()
}
