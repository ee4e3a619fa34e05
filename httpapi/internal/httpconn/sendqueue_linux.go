package httpconn

import (
	"net"

	"golang.org/x/sys/unix"
)

// sendQueueBytes returns how many written bytes the other side has not acknowledged yet, or 0 if that is unknown.
func sendQueueBytes(nc net.Conn) (queued int) {
	socket, ok := socketOf(nc).(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { queued, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	return queued
}
