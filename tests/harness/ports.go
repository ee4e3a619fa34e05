package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports are below the kernel's ephemeral range (32768 and up on Linux). So a restarted node finds its port free, and
// dialing a dead node's port cannot end in a TCP self-connection. They are above the ports in the stored data
// directories of earlier releases, whose nodes call their former peers.
const (
	minPort = 20000
	maxPort = 32000
)

// reservations holds a UDP socket for each port that has been given out, until the process ends. Nodes use only
// TCP, so the socket is a lock among all test processes: none takes the port of another's node while that is down.
var reservations sync.Map

// FreePort returns a free port on localhost that no running test process has got before. Another program may take the
// port before it is used; Start then retries with a new one.
func FreePort(t T) int {
	t.Helper()
	l := Listen(t)
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

// Listen returns a listener on localhost, at a port that no running test process has got before. Close it.
func Listen(t T) net.Listener {
	t.Helper()
	const maxAttempts = 200
	for range maxAttempts {
		port := minPort + rand.IntN(maxPort-minPort)
		address := fmt.Sprintf("localhost:%d", port)
		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		reservations.Store(port, reservation)

		if l, err := net.Listen("tcp", address); err == nil {
			return l
		}
	}

	t.Fatalf("no free port between %d and %d in %d tries", minPort, maxPort, maxAttempts)
	return nil
}

// DeadAddress returns a host:port without a listener.
func DeadAddress(t T) string {
	t.Helper()
	return fmt.Sprintf("localhost:%d", FreePort(t))
}
