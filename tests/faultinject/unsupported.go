//go:build !linux

package faultinject

import (
	"errors"
	"net"
	"syscall"
	"time"
)

var errNeedsLinux = errors.New("disk faults, and network faults under TLS, need Linux")

func interceptDiskCalls(DiskOps, func(diskCall) syscall.Errno) error { return errNeedsLinux }

func remoteSocket(net.Conn) (uint32, error) { return 0, errNeedsLinux }

func sleepExactly(d time.Duration) { time.Sleep(d) }

func hasOpen(int, uint32) bool { return false }
