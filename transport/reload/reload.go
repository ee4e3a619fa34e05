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
	// checkInterval is how long files count as unchanged.
	checkInterval = time.Second
	// debounceDelay is how long files must stay unchanged before a change counts. An editor may still be writing
	// them, and they are empty at first.
	debounceDelay = 100 * time.Millisecond
)

// Files are files that are used together, such as a certificate and its key. T is what they say. Any number
// of goroutines may use them.
type Files[T any] struct {
	paths  []string
	parse  Parser[T]
	logger *slog.Logger

	value    atomic.Pointer[T]
	lastRead atomic.Pointer[time.Time] // when the files were last read
	lastErr  atomic.Pointer[error]     // what is wrong with them now

	mu       sync.Mutex // held while the files are read
	files    []File     // that value was made of
	parseErr error      // what was wrong with those
}

// Parser returns what files say. If something is wrong with them it also returns an error. The result is then
// what still counts, of these files and of what counted before. At the start before is nil, and an error
// means that there is no result.
type Parser[T any] func(files []File, prev *T) (T, error)

// Open reads the files, and returns an error if anything is wrong with them.
func Open[T any](logger *slog.Logger, parse Parser[T], paths ...string) (*Files[T], error) {
	f := &Files[T]{paths: paths, parse: parse, logger: logger}
	f.recordErr(nil)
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
	if f.isStale() && f.mu.TryLock() {
		f.recordErr(f.update())
		f.mu.Unlock()
	}
	return *f.value.Load()
}

// Known returns what the files said at the last reading, and never waits for the disk. If that reading is a
// second ago, the files are read again in the background. Use it in code that asks again soon.
func (f *Files[T]) Known() T {
	if f.isStale() {
		go f.Current()
	}
	return *f.value.Load()
}

func (f *Files[T]) isStale() bool { return time.Since(*f.lastRead.Load()) > checkInterval }

// Fault returns what is wrong with the files as they are now, nil if nothing is.
func (f *Files[T]) Fault() error {
	f.Current()
	return *f.lastErr.Load()
}

// recordErr keeps what is wrong, and logs it once. When nothing is wrong any more it logs that, too.
func (f *Files[T]) recordErr(err error) {
	prev := f.lastErr.Swap(&err)
	switch {
	case prev == nil || *prev == nil && err == nil:
	case err == nil:
		f.logger.Info("the changed file is valid again", "file", strings.Join(f.paths, ", "))
	case *prev == nil || (*prev).Error() != err.Error():
		f.logger.Error("cannot use a changed file, or a part of it: correct it", "error", err)
	}
}

// update makes a new value of the files if they have changed. It returns what is wrong with them.
func (f *Files[T]) update() error {
	files, err := f.read()
	if err != nil || slices.EqualFunc(files, f.files, File.equal) {
		return errors.Join(err, f.parseErr)
	}
	time.Sleep(debounceDelay)
	again, err := f.read()
	if err != nil || !slices.EqualFunc(files, again, File.equal) {
		return *f.lastErr.Load() // the files are being written, and the next reading finds them complete
	}
	value, err := f.parse(files, f.value.Load())
	f.files, f.parseErr = files, err
	f.value.Store(&value)
	return err
}

// read reads the files. An error says nothing about them. The disk or the system is in trouble.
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
		if about := new(fs.PathError); errors.As(err, &about) {
			file.Err = about.Err // File has the path itself
		}
		files = append(files, file)
	}
	return files, nil
}
