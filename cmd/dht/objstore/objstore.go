// Package objstore stores the objects of a backup repository, in a directory or in an S3 bucket.
//
// A store has any number of readers, and one writer at a time. An object's name is a relative path with slashes. No
// element of it starts with a dot: such names belong to the store, for its lock and for unfinished objects.
//
// All methods may be called concurrently.
package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"pipelinedht/partition/excerpt"
)

var (
	// ErrLocked means that the store has a writer already.
	ErrLocked = errors.New("another backup is writing to this repository")
	// ErrLockLost means that the store may have another writer by now. All later calls of the Writer fail as well.
	ErrLockLost = errors.New("this backup has lost the repository's lock")
)

const (
	s3Scheme = "s3://"
	lockName = ".lock"
)

// Both patterns require two characters before the colon, so that they do not match a Windows drive letter.
var (
	urlScheme = regexp.MustCompile(`^\w\w+://`)
	// remoteLocation matches a URL, and the forms of other tools, such as s3:bucket and user@host:path.
	remoteLocation = regexp.MustCompile(`^[\w.@-]{2,}:`)
)

// Store is a set of named objects.
type Store interface {
	// Get opens an object. It returns fs.ErrNotExist if the object is missing, and fs.ErrPermission if it is forbidden
	// or archived.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns all objects whose names start with prefix, sorted by name.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Lock makes the caller the only writer, or returns ErrLocked. It removes the unfinished objects of earlier writers.
	Lock(ctx context.Context) (Writer, error)
	// String returns the location, for messages.
	String() string
	io.Closer
}

// Writer modifies a Store while holding its lock.
type Writer interface {
	// Put creates or replaces an object, atomically and durably. If reading content fails, nothing is stored. After any
	// other error the object may exist, but is never partial.
	Put(ctx context.Context, name string, content io.Reader) error
	// Delete removes an object durably. Deleting a missing object is not an error.
	Delete(ctx context.Context, name string) error
	Unlock() error
}

// Object is an entry of a listing.
type Object struct {
	Name string
	Size int64
}

type Options struct {
	// Create creates a missing directory. A bucket is never created.
	Create bool
	// Notify receives messages for the user about ignored settings, slow calls and failed cleanups. It may be nil.
	Notify func(message string)
}

// IsLocation reports whether a command's argument names a store, and not a file.
func IsLocation(arg string) bool {
	if arg == "" || arg == "-" {
		return false
	}
	if urlScheme.MatchString(arg) || os.IsPathSeparator(arg[len(arg)-1]) {
		return true
	}
	info, err := os.Stat(arg)
	return err == nil && info.IsDir()
}

// Open opens a directory, or a location of the form s3://bucket/path.
func Open(location string, o Options) (Store, error) {
	if !remoteLocation.MatchString(location) {
		return openDirectory(location, o)
	}
	if !strings.HasPrefix(location, s3Scheme) { // the user expects a remote backup, so do not create a local directory
		return nil, errors.New("a repository is a local directory or s3://BUCKET/PATH: for other stores that speak S3, " +
			"also set AWS_ENDPOINT_URL; start a local path with ./ if it has a colon")
	}

	cfg, err := readS3Config(os.Getenv)
	if err != nil {
		return nil, err
	}
	return openBucket(location, cfg, o)
}

// checkName rejects object names that are reserved or would escape the store. Names may come from an untrusted
// repository.
func checkName(name string) error {
	if !fs.ValidPath(name) || isReserved(name) || strings.Contains(name, `\`) {
		return fmt.Errorf("%q is not a valid name for an object", excerpt.Of(name))
	}
	return nil
}

func isReserved(name string) bool { return strings.Contains("/"+name, "/.") }

func sortByName(objects []Object) {
	slices.SortFunc(objects, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
}
