package cluster

import (
	"bytes"
	"fmt"
	"io"
	"os"
)

// unfinishedLine returns what follows the last line end in the file that out writes to. It returns "" if out is no file,
// or cannot be read.
func unfinishedLine(out *os.File) string {
	info, err := out.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	// The shell has opened out only for writing, and only Linux can open the same file again without its name.
	in, err := os.Open(fmt.Sprint("/proc/self/fd/", out.Fd()))
	if err != nil {
		return ""
	}
	defer in.Close()

	const maxLineBytes = 1 << 20 // the file may be a large log
	tail, _ := io.ReadAll(io.NewSectionReader(in, max(info.Size()-maxLineBytes, 0), maxLineBytes))
	return string(tail[bytes.LastIndexByte(tail, '\n')+1:])
}
