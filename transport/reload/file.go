package reload

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// File is the content of one file, as a Parser gets it.
type File struct {
	Path string
	Text []byte
	Mark string // the byte-order mark before Text, as Windows editors write it; "" if there is none
	Err  error  // why Text is unusable: the file is gone, forbidden, too large or UTF-16
}

const byteOrderMark = "\uFEFF"

// errUTF16 reports a UTF-16 file, as written by Windows PowerShell.
var errUTF16 = errors.New("it is UTF-16, and must be UTF-8: iconv -f UTF-16 -t UTF-8 FILE converts it")

func newFile(path string, text []byte) File {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return File{Path: path, Mark: string(text[:2]), Text: text[2:], Err: errUTF16}
	}
	// "cat a.crt b.crt" leaves a mark in the middle, and encoding/pem would skip the block after it.
	text = bytes.ReplaceAll(text, []byte("\n"+byteOrderMark+"-----BEGIN "), []byte("\n-----BEGIN "))
	rest, hasBOM := bytes.CutPrefix(text, []byte(byteOrderMark))
	if hasBOM {
		return File{Path: path, Text: rest, Mark: byteOrderMark}
	}
	return File{Path: path, Text: text}
}

// FileError is an error about one line of a file, or about the whole file.
type FileError struct {
	Path string
	Line int // 0: the whole file
	Err  error
}

// WrapError wraps err with the file's path and a line number, or 0 for the whole file.
func (f *File) WrapError(line int, err error) error { return &FileError{f.Path, line, err} }

func (f *FileError) Error() string {
	if f.Line == 0 {
		return fmt.Sprintf("%s: %v", f.Path, f.Err)
	}
	return fmt.Sprintf("%s: line %d: %v", f.Path, f.Line, f.Err)
}

func (f *FileError) Unwrap() error { return f.Err }

// maxFileSize keeps a wrong path, such as /dev/urandom, from filling the memory.
const maxFileSize = 64 << 20

var errTooLarge = fmt.Errorf("it is larger than %d MiB: check the path", maxFileSize>>20)

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxFileSize+1))
	if len(text) > maxFileSize {
		return nil, &fs.PathError{Op: "read", Path: path, Err: errTooLarge}
	}
	return text, err
}

// isGone reports whether err means that the file was removed or made unreadable, as opposed to an I/O failure.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EISDIR) || errors.Is(err, syscall.ENOTDIR)
}

func (f File) equal(other File) bool {
	return bytes.Equal(f.Text, other.Text) && f.Mark == other.Mark && (f.Err == nil) == (other.Err == nil)
}
