// Package reload reloads files when they change: the secrets, tokens and certificates that are rotated while a node
// runs.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// Revocation must work whatever else is wrong with a file. If a user removes a leaked token and mistypes the next
// line, the token must stop working. So an invalid file is not simply ignored. The Parser, which knows the content,
// decides what is in effect from then on, and what is wrong. The error is logged once, and Files.Err returns it for
// as long as it lasts.
//
// The package does not watch the files: a use reads them again if the last read is over a second old. It knows nothing
// of their content, except for PEM certificates.
package reload

import (
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// checkInterval is how long files are assumed to be unchanged.
	checkInterval = time.Second
	// debounceDelay is how long changed files must stay the same before they are parsed. An editor may have truncated
	// them and still be writing.
	debounceDelay = 100 * time.Millisecond
)

// Files is a group of files that are used together, such as a certificate and its key. T is their parsed content. It
// is safe for concurrent use.
type Files[T any] struct {
	paths  []string
	parse  Parser[T]
	logger *slog.Logger

	value    atomic.Pointer[T]
	lastRead atomic.Pointer[time.Time]
	lastErr  atomic.Pointer[error] // the error of the last reload

	mu       sync.Mutex // held while the files are read
	files    []File     // the contents from which value was parsed
	parseErr error
}

// Parser parses files. If they are invalid, it returns an error together with the value that should be in effect, built
// from their valid parts and from prev, the previous value. At startup prev is nil, and an error means that there is no
// value.
type Parser[T any] func(files []File, prev *T) (T, error)

// Open reads the files, and returns an error if anything is wrong with them.
func Open[T any](logger *slog.Logger, parse Parser[T], paths ...string) (*Files[T], error) {
	f := &Files[T]{paths: paths, parse: parse, logger: logger}
	f.recordErr(nil)

	files, err := f.read()
	for _, file := range files {
		if file.Err != nil && !errors.Is(file.Err, errUTF16) { // parse decides about UTF-16, since the text is there
			err = errors.Join(err, file.WrapError(0, file.Err))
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

// Current returns the parsed content. Once a second, one caller waits for the disk. The others get the cached value
// meanwhile, so a stalled disk does not block them.
func (f *Files[T]) Current() T {
	if f.isStale() && f.mu.TryLock() {
		f.recordErr(f.update())
		f.mu.Unlock()
	}
	return *f.value.Load()
}

// Cached returns the cached value, and never waits for the disk. If the value is stale, the files are reloaded in the
// background. It suits callers that call again soon.
func (f *Files[T]) Cached() T {
	if f.isStale() {
		go f.Current()
	}
	return *f.value.Load()
}

func (f *Files[T]) isStale() bool { return time.Since(*f.lastRead.Load()) > checkInterval }

// Err returns what is currently wrong with the files, or nil.
func (f *Files[T]) Err() error {
	f.Current()
	return *f.lastErr.Load()
}

// recordErr stores the result of a reload. It logs each new error once, and the recovery too.
func (f *Files[T]) recordErr(err error) {
	prev := f.lastErr.Swap(&err)
	switch {
	case prev == nil, *prev == nil && err == nil:
	case err == nil:
		f.logger.Info("the changed file is valid again", "file", strings.Join(f.paths, ", "))
	case *prev == nil || (*prev).Error() != err.Error():
		f.logger.Error("a changed file is invalid or unreadable, so all or part of it is ignored: correct the file", "error", err)
	}
}

// update parses the files again if they have changed. It returns what is wrong with them.
func (f *Files[T]) update() error {
	files, err := f.read()
	if err != nil || slices.EqualFunc(files, f.files, File.equal) {
		return errors.Join(err, f.parseErr)
	}

	time.Sleep(debounceDelay)
	again, err := f.read()
	if err != nil || !slices.EqualFunc(files, again, File.equal) {
		return *f.lastErr.Load() // still being written; a later check finds them complete
	}

	value, err := f.parse(files, f.value.Load())
	f.files = files
	f.parseErr = err
	f.value.Store(&value)
	return err
}

// read reads the files. A file that is gone or too large has its File.Err set. An error means that the disk or the
// system has failed, which says nothing about the files, and so revokes nothing.
func (f *Files[T]) read() ([]File, error) {
	now := time.Now()
	f.lastRead.Store(&now)

	var files []File
	for _, path := range f.paths {
		text, err := readFile(path)
		if err != nil && !isGone(err) && !errors.Is(err, errTooLarge) {
			return nil, err
		}

		file := newFile(path, text)
		if pathErr := new(fs.PathError); errors.As(err, &pathErr) {
			file.Err = pathErr.Err // without the path, which File has already
		}
		files = append(files, file)
	}
	return files, nil
}
