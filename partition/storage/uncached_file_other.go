//go:build !linux

package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// bypassPageCache does nothing here, so damage shows only once the system has evicted its pages.
func bypassPageCache(vfs.File) {}
