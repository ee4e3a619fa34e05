//go:build !386

package client

import (
	"net"
	"syscall"
	"time"
	"unsafe"
)

// socketRoundTrip returns the kernel's estimate of a connection's round-trip time, or 0 if there is none. The duration of
// a dial also includes DNS and scheduling delays, so in a busy process every node would seem distant.
func socketRoundTrip(conn net.Conn) time.Duration {
	socket, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}

	var info syscall.TCPInfo // stays zero after an error
	size := uint32(syscall.SizeofTCPInfo)
	_ = raw.Control(func(fd uintptr) {
		_, _, _ = syscall.Syscall6(syscall.SYS_GETSOCKOPT, fd, syscall.IPPROTO_TCP, syscall.TCP_INFO,
			uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	})
	return time.Duration(info.Rtt) * time.Microsecond
}
