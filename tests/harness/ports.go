package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Test ports lie below the kernel's ephemeral range (32768 and up on Linux), so a restarted node finds its port free,
// and dialing a dead node cannot create a TCP self-connection. They lie above the ports recorded in the data directory
// fixtures, because nodes started from those fixtures dial their former peers.
const (
	minPort = 20000
	maxPort = 32000
)

// reservations keeps a UDP socket open on each allocated port until the process exits. Nodes use only TCP, so the
// socket acts as a lock between test processes: no other test can take the port of a node that is temporarily down.
var reservations sync.Map

// FreePort returns a free localhost port that no running test process has used. An unrelated program may still take the
// port first; Start then retries with a new one.
func FreePort(t T) int {
	t.Helper()
	l := Listen(t)
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

// Listen listens on a localhost port that no running test process has used. The caller must close the listener.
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
