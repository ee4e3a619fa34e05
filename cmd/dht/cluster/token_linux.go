package cluster

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// appendsToUnfinishedLine reports whether out was opened with ">>", and its last line has no line end. It returns false
// if the file cannot be read.
func appendsToUnfinishedLine(out *os.File) bool {
	info, err := out.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	flags, err := unix.FcntlInt(out.Fd(), unix.F_GETFL, 0)
	if err != nil || flags&unix.O_APPEND == 0 {
		return false
	}

	in, err := os.Open(fmt.Sprint("/proc/self/fd/", out.Fd())) // the shell has opened out only for writing
	if err != nil {
		return false
	}
	defer in.Close()
	var last [1]byte
	_, err = in.ReadAt(last[:], info.Size()-1) // fails for an empty file
	return err == nil && last[0] != '\n'
}
