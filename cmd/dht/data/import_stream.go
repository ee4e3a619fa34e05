package data

import (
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
	from   io.Reader
	sorter *sorter
	buffer [64 << 10]byte // an abandoned read must not write to the caller's buffer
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

	var n int
	var readErr error
	read, endRead := context.WithCancel(context.Background())
	go func() {
		defer endRead()
		n, readErr = r.from.Read(r.buffer[:min(len(p), len(r.buffer))])
	}()

	if err := r.sendIfDue(read); err != nil {
		return 0, err
	}
	if err := rows.finishUntil(read.Done()); err != nil {
		return 0, err
	}
	return copy(p, r.buffer[:n]), readErr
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
