//go:build !linux

package localfs

import "os"

// DropCache has an effect only on Linux.
func DropCache(*os.File) {}
