//go:build !linux

package chaos

import (
	"errors"
	"net"
	"syscall"
)

var errNeedsLinux = errors.New("disk faults, and network faults under TLS, need Linux")

func interceptDiskCalls(func(diskCall) syscall.Errno) error { return errNeedsLinux }

func remoteSocket(net.Conn) (uint32, error) { return 0, errNeedsLinux }

func hasOpen(int, uint32) bool { return false }
