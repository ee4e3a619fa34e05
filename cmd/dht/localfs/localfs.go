// Package localfs locks files, syncs directories and drops caches, which each operating system does in its own way.
package localfs

import "errors"

// ErrLocked means that the file is locked through another handle, usually by another process.
var ErrLocked = errors.New("the file is locked")
