package chaos

import (
	"os"
	"testing"
)

func TestOpaqueNetworkKnowsCallersByTheirProcess(t *testing.T) {
	n := newNetwork()
	n.opaque = true
	t.Cleanup(n.close)
	a := startProxy(t, n, "a")
	b := startProxy(t, n, "b")

	// The header says both times that a is calling.
	fromOutsider := dialAsPeer(t, b, a, "raft")
	if echoed, err := ping(t, fromOutsider, echoTimeout); !echoed {
		t.Fatalf("no echo: %v", err)
	}
	a.pid.Store(int64(os.Getpid()))
	n.set(rule{hold: true}, route{outsiders, "b"})
	fromA := dialAsPeer(t, b, a, "raft")

	if echoed, err := ping(t, fromA, echoTimeout); !echoed {
		t.Errorf("the node is held like an outsider: %v", err)
	}
	if echoed, _ := ping(t, fromOutsider, quietPeriod); echoed {
		t.Error("the outsider is not held")
	}
}
