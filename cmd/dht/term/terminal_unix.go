//go:build unix

package term

import (
	"os"

	"golang.org/x/sys/unix"
)

// terminalColumns reports whether file is a terminal, and its width, which is 0 if unknown.
func terminalColumns(file *os.File) (columns int, isTerminal bool) {
	size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0, false
	}
	return int(size.Col), true
}

// SetUpConsole does nothing: a terminal understands escape sequences as it is.
func SetUpConsole() {}
