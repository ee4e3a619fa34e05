//go:build unix && !linux

package term

import "golang.org/x/sys/unix"

// The requests of ioctl(2) for the modes of a terminal.
const (
	getTermios = unix.TIOCGETA
	setTermios = unix.TIOCSETA
)
