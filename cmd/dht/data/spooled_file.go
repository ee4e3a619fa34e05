package data

import (
	"io"
	"os"
)

// spooledFile is a seekable reader for a regular file or a pipe. Data from a pipe is copied to a temporary file as it
// is read, so input that is not a backup is rejected before it fills the disk.
type spooledFile struct {
	file     *os.File
	pipe     io.ReadCloser // nil if the input is a regular file
	spoolErr error         // the error of the last append to file

	onRead func() // called before each read, for progress; may be nil
}

// Read implements io.Reader.
func (r *spooledFile) Read(p []byte) (int, error) {
	if r.onRead != nil {
		r.onRead()
	}

	n, err := r.file.Read(p)
	if err != io.EOF || r.pipe == nil {
		return n, err
	}

	n, err = r.pipe.Read(p)
	_, r.spoolErr = r.file.Write(p[:n])
	if r.spoolErr != nil {
		return 0, r.spoolErr
	}
	return n, err
}

// Seek implements io.Seeker. For a pipe, the offset must be within the data read so far.
func (r *spooledFile) Seek(offset int64, whence int) (int64, error) {
	return r.file.Seek(offset, whence)
}

func (r *spooledFile) close() {
	r.file.Close()
	if r.pipe != nil {
		r.pipe.Close()
	}
}
