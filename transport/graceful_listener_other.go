//go:build !linux

package transport

import "net"

// Graceful returns ln. Only on Linux does a listener let the handshakes that are under way finish before it closes.
func Graceful(ln *net.TCPListener) net.Listener { return ln }
