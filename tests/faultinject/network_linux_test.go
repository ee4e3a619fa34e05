package faultinject

import (
	"os"
	"testing"
)

func TestNetworkIdentifiesCallerByProcessWhenHeadersAreUnreadable(t *testing.T) {
	n := NewNetwork()
	n.Opaque = true
	t.Cleanup(n.Close)
	a := startProxy(t, n, "a")
	b := startProxy(t, n, "b")

	// Both connections claim to come from node a. An opaque network must ignore that header.
	fromOutsider := dialAsPeer(t, b, a, "raft")
	if echoed, err := ping(t, fromOutsider, echoTimeout); !echoed {
		t.Fatalf("no echo: %v", err)
	}
	a.SetPID(os.Getpid())
	n.Set(Rule{Hold: true}, Route{Outsiders, "b"})
	fromA := dialAsPeer(t, b, a, "raft")

	if echoed, err := ping(t, fromA, echoTimeout); !echoed {
		t.Errorf("the node is held like an outsider: %v", err)
	}
	if echoed, _ := ping(t, fromOutsider, quietPeriod); echoed {
		t.Error("the outsider is not held")
	}
}
