//go:build !linux || 386

package client

import (
	"net"
	"time"
)

// socketRoundTrip returns 0, because package syscall cannot read a connection's round-trip time on this platform.
func socketRoundTrip(net.Conn) time.Duration { return 0 }
