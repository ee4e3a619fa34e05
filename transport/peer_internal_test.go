package transport

import (
	"testing"

	"pipelinedht/partition"
)

func TestPeerTableEvictsUnconnectedPeers(t *testing.T) {
	nobody := func(partition.NodeID) (string, partition.Incarnation, bool) { return "", 0, false }
	transport := New(Config{Self: Identity{Cluster: 1, Node: 1}, Resolve: nobody})
	connected := partition.NodeID(7)
	transport.peerLocked(connected).outbound[partition.Small] = &conn{}
	for id := partition.NodeID(2); id <= 2*maxPeers; id++ {
		if err := transport.recordIdentity(&conn{}, Identity{Cluster: 1, Node: id, Incarnation: 1, Address: "a:1"}); err != nil {
			t.Fatal(err)
		}
		if n := len(transport.peers); n > maxPeers {
			t.Fatalf("%d peers are remembered, limit %d", n, maxPeers)
		}
	}
	if transport.peers[connected] == nil {
		t.Error("a peer with a connection was forgotten")
	}
	if _, _, ok := transport.Heard(2 * maxPeers); !ok {
		t.Error("the newest peer was forgotten")
	}
}
