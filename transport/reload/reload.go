// Package reload reads files again when they change. These are secrets, tokens and certificates, which are
// replaced while a node runs.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// What was taken out of a file must be gone, whatever else is wrong with it. Suppose that a user takes out a
// token that others know, and mistypes the next line. Then the token must not go on working. So a file with a
// fault is not ignored completely. The Parser, which knows the content, says what counts from then on, and
// what is wrong. The log says it once, and Fault as long as it lasts.
//
// The package does not watch the files. Each use checks whether the last reading is a second ago. The package
// knows nothing of the content, except for the form of certificates.
package reload

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// pause is how long files count as unchanged.
	pause = time.Second
	// settling is how long files must stay unchanged before a change counts. An editor may still be writing
	// them, and they are empty at first.
	settling = 100 * time.Millisecond
)

// Files are files that are used together, such as a certificate and its key. T is what they say. Any number
// of goroutines may use them.
type Files[T any] struct {
	paths  []string
	parse  Parser[T]
	logger *slog.Logger

	value  atomic.Pointer[T]
	looked atomic.Pointer[time.Time] // when the files were last read
	fault  atomic.Pointer[error]     // what is wrong with them now

	mu     sync.Mutex // held while the files are read
	files  []File     // that value was made of
	parsed error      // what was wrong with those
}

// Parser returns what files say. If something is wrong with them it also returns an error. The result is then
// what still counts, of these files and of what counted before. At the start before is nil, and an error
// means that there is no result.
type Parser[T any] func(files []File, before *T) (T, error)

type File struct {
	Path string
	Text []byte
	Mark string // the byte-order mark in front of Text, which some editors and Windows write; "" if there is none
	Err  error  // why there is no good text: the file is gone, or this program may not read it, or it is UTF-16
}

const byteOrderMark = "\uFEFF"

// errUTF16 is the fault of a file that Windows PowerShell has written, for example.
var errUTF16 = errors.New("it is UTF-16, and must be UTF-8: iconv -f UTF-16 -t UTF-8 FILE converts it")

func newFile(path string, text []byte) File {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return File{Path: path, Mark: string(text[:2]), Text: text[2:], Err: errUTF16}
	}
	// After "cat a.crt b.crt" a mark stands in the middle, and encoding/pem would skip the block behind it.
	text = bytes.ReplaceAll(text, []byte("\n"+byteOrderMark+"-----BEGIN "), []byte("\n-----BEGIN "))
	rest, marked := bytes.CutPrefix(text, []byte(byteOrderMark))
	if marked {
		return File{Path: path, Text: rest, Mark: byteOrderMark}
	}
	return File{Path: path, Text: text}
}

// Fault is an error about one line of a file, or about the whole file.
type Fault struct {
	Path string
	Line int // 0: the whole file
	Err  error
}

// Fault returns err as one about a line of the file; 0: about all of it.
func (f *File) Fault(line int, err error) error { return &Fault{f.Path, line, err} }

func (f *Fault) Error() string {
	if f.Line == 0 {
		return fmt.Sprintf("%s: %v", f.Path, f.Err)
	}
	return fmt.Sprintf("%s: line %d: %v", f.Path, f.Line, f.Err)
}

func (f *Fault) Unwrap() error { return f.Err }

// Certificates returns the certificates in a file in PEM form, and what is wrong with the file. It may be
// gone, have no certificate, or have one that cannot be read.
func (f *File) Certificates() (all []*x509.Certificate, fault error) {
	if f.Err != nil {
		return nil, f.Fault(0, f.Err)
	}
	rest := f.Text
	for {
		line := 1 + bytes.Count(f.Text[:len(f.Text)-len(rest)], []byte("\n"))
		text := rest
		var block *pem.Block
		if block, rest = pem.Decode(text); block != nil {
			text = text[:len(text)-len(rest)]
		}
		if skipped := skippedLine(text, block != nil); skipped >= 0 {
			fault = errors.Join(fault, f.Fault(line+skipped, errSkipped))
		}
		if block == nil {
			break
		}
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue // a key, for example
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			fault = errors.Join(fault, f.Fault(line, err))
			continue
		}
		all = append(all, certificate)
	}
	if all == nil && fault == nil {
		fault = f.Fault(0, errors.New("it has no certificate in PEM form"))
	}
	return all, fault
}

// errSkipped is the fault of a line that begins or ends something damaged.
var errSkipped = errors.New("the certificate or key here is ignored, because a character or a line of it is wrong")

// skippedLine returns the index of the first line that begins or ends a block, if pem.Decode has skipped one
// in text, else -1. It skips damaged blocks without an error. A found block is the last one in text.
func skippedLine(text []byte, found bool) int {
	first, lines := -1, 0
	for i, line := range bytes.Split(text, []byte("\n")) {
		if bytes.HasPrefix(line, []byte("-----BEGIN ")) || bytes.HasPrefix(line, []byte("-----END ")) {
			lines++
			if first < 0 {
				first = i
			}
		}
	}
	if found && lines == 2 {
		return -1
	}
	return first
}

// Open reads the files, and returns an error if anything is wrong with them.
func Open[T any](logger *slog.Logger, parse Parser[T], paths ...string) (*Files[T], error) {
	f := &Files[T]{paths: paths, parse: parse, logger: logger}
	f.note(nil)
	files, err := f.read()
	for _, file := range files {
		if file.Err != nil && !errors.Is(file.Err, errUTF16) { // that is for parse to judge, since the text is there
			err = errors.Join(err, file.Fault(0, file.Err))
		}
	}
	if err != nil {
		return f, err
	}
	value, err := parse(files, nil)
	f.files = files
	f.value.Store(&value)
	return f, err
}

// Current returns what the files say. Once a second one caller waits for the disk. The others get the known
// value meanwhile, so a disk that hangs does not stop them.
func (f *Files[T]) Current() T {
	if f.isOld() && f.mu.TryLock() {
		f.note(f.update())
		f.mu.Unlock()
	}
	return *f.value.Load()
}

// Known returns what the files said at the last reading, and never waits for the disk. If that reading is a
// second ago, the files are read again in the background. Use it in code that asks again soon.
func (f *Files[T]) Known() T {
	if f.isOld() {
		go f.Current()
	}
	return *f.value.Load()
}

func (f *Files[T]) isOld() bool { return time.Since(*f.looked.Load()) > pause }

// Fault returns what is wrong with the files as they are now, nil if nothing is.
func (f *Files[T]) Fault() error {
	f.Current()
	return *f.fault.Load()
}

// note keeps what is wrong, and logs it once. When nothing is wrong any more it logs that, too.
func (f *Files[T]) note(fault error) {
	before := f.fault.Swap(&fault)
	switch {
	case before == nil || *before == nil && fault == nil:
	case fault == nil:
		f.logger.Info("the changed file is valid again", "file", strings.Join(f.paths, ", "))
	case *before == nil || (*before).Error() != fault.Error():
		f.logger.Error("cannot use a changed file, or a part of it: correct it", "error", fault)
	}
}

// update makes a new value of the files if they have changed. It returns what is wrong with them.
func (f *Files[T]) update() error {
	files, err := f.read()
	if err != nil || slices.EqualFunc(files, f.files, File.equal) {
		return errors.Join(err, f.parsed)
	}
	time.Sleep(settling)
	again, err := f.read()
	if err != nil || !slices.EqualFunc(files, again, File.equal) {
		return *f.fault.Load() // the files are being written, and the next reading finds them complete
	}
	value, err := f.parse(files, f.value.Load())
	f.files, f.parsed = files, err
	f.value.Store(&value)
	return err
}

// read reads the files. An error says nothing about them. The disk or the system is in trouble.
func (f *Files[T]) read() ([]File, error) {
	now := time.Now()
	f.looked.Store(&now)
	var files []File
	for _, path := range f.paths {
		text, err := readFile(path)
		if err != nil && !isGone(err) && !errors.Is(err, errTooLarge) {
			return nil, err
		}
		file := newFile(path, text)
		if about := new(fs.PathError); errors.As(err, &about) {
			file.Err = about.Err // File has the path itself
		}
		files = append(files, file)
	}
	return files, nil
}

// maxFile keeps a wrong path, such as /dev/urandom, from filling the memory.
const maxFile = 64 << 20

var errTooLarge = fmt.Errorf("it is larger than %d MiB: check the path", maxFile>>20)

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if len(text) > maxFile {
		return nil, &fs.PathError{Op: "read", Path: path, Err: errTooLarge}
	}
	return text, err
}

// isGone reports whether the file was taken away from this program, by removing it or by its permissions.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EISDIR) || errors.Is(err, syscall.ENOTDIR)
}

func (f File) equal(other File) bool {
	return bytes.Equal(f.Text, other.Text) && f.Mark == other.Mark && (f.Err == nil) == (other.Err == nil)
}
