//go:build !linux

package storage

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// bypassPageCache does nothing here, so damage shows only once the system has evicted its pages.
func bypassPageCache(vfs.File) {}

func isBadSector(err error) bool { return errors.Is(err, syscall.EIO) }
