package transport

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// hasHungUp reports, without blocking, whether the other side has closed or reset the connection. Unlike a read, it
// sees past unread bytes, such as the alert with which some clients abort a TLS handshake.
func hasHungUp(nc net.Conn) bool {
	socket, ok := nc.(syscall.Conn)
	if !ok {
		return false
	}

	var events int
	err := withSocket(socket, func(fd int) (err error) {
		events, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		return err
	})
	return err == nil && events > 0
}
