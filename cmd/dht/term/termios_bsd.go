//go:build unix && !linux

package term

import "golang.org/x/sys/unix"

// The requests of ioctl(2) for the modes of a terminal.
const getTermios, setTermios = unix.TIOCGETA, unix.TIOCSETA
