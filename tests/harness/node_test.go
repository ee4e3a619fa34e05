package harness

import "testing"

// Other goroutines read the field Client while a node restarts, so replacing it would be a data race.
func TestNodeKeepsItsClientUnlessPortChanges(t *testing.T) {
	var n Node
	n.pointClientAt(1)
	first := n.Client

	n.pointClientAt(1)
	if n.Client != first {
		t.Error("a restart on the same port has replaced the Client")
	}

	n.pointClientAt(2)
	if n.Address() != "localhost:2" || n.Port != 2 {
		t.Errorf("after a move to port 2: got %s and %d", n.Address(), n.Port)
	}
}
