package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports are below the kernel's ephemeral range (32768 and up on Linux). So a restarted node finds its port free, and
// dialing a dead node's port cannot end in a TCP self-connection.
const (
	minPort = 12000
	maxPort = 32000
)

// usedPorts are the ports that FreePort has returned.
var usedPorts sync.Map

// FreePort returns a free port on localhost that it has not returned before. Another process may take the port before
// it is used; Start then retries with a new one.
func FreePort(t T) int {
	t.Helper()
	const maxAttempts = 200
	for range maxAttempts {
		port := minPort + rand.IntN(maxPort-minPort)
		if _, taken := usedPorts.LoadOrStore(port, true); taken {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprintf("localhost:%d", port)); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatalf("no free port between %d and %d in %d tries", minPort, maxPort, maxAttempts)
	return 0
}

// DeadAddress returns a host:port without a listener.
func DeadAddress(t T) string {
	t.Helper()
	return fmt.Sprintf("localhost:%d", FreePort(t))
}
