//go:build !linux

package cluster

import "os"

// appendsToUnfinishedLine returns false. Reading a file that is open only for writing is implemented only for Linux.
func appendsToUnfinishedLine(*os.File) bool { return false }
