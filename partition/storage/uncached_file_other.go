//go:build !linux

package storage

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// bypassPageCache does nothing on this platform, so the scrub finds corruption only in pages that are not cached.
func bypassPageCache(vfs.File) {}

func isBadSector(err error) bool { return errors.Is(err, syscall.EIO) }
