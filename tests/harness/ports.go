package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports are below the range that the kernel gives to outgoing connections (32768 and up on Linux). So a node
// that was down finds its port free, and a connection to a dead node's port cannot be connected to itself.
const (
	lowestPort  = 12000
	highestPort = 32000
)

// given are the ports that FreePort has returned.
var given sync.Map

// FreePort returns a free port of localhost that it has not returned before. Another process
// may take it before it is used: Start then tries another one.
func FreePort(t T) int {
	t.Helper()
	const tries = 200
	for range tries {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if _, taken := given.LoadOrStore(port, true); taken {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprintf("localhost:%d", port)); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatalf("no free port between %d and %d in %d tries", lowestPort, highestPort, tries)
	return 0
}
