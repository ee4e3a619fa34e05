//go:build !linux

package transport

import "net"

// hasHungUp needs Linux's POLLRDHUP. Elsewhere, a handshake finds out only at its next read that the client has left.
func hasHungUp(net.Conn) bool { return false }
