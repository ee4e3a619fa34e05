package term

import "golang.org/x/sys/unix"

// The ioctl(2) requests that get and set terminal attributes.
const (
	getTermios = unix.TCGETS
	setTermios = unix.TCSETS
)
