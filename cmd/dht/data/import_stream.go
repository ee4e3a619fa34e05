package data

import (
	"io"
	"os"
)

// streamReader reads an input that may block indefinitely, such as a pipe. While a read is blocked, the pipeline keeps
// reporting results, and a pipeline error aborts the read.
type streamReader struct {
	from   io.Reader
	rows   *pipeline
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
	if r.rows.err != nil {
		return 0, r.rows.err
	}

	var n int
	var readErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		n, readErr = r.from.Read(r.buffer[:min(len(p), len(r.buffer))])
	}()

	if err := r.rows.finishUntil(done); err != nil {
		return 0, err
	}
	return copy(p, r.buffer[:n]), readErr
}
