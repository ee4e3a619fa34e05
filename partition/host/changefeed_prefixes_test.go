package host

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// sendSet has a node remember a set of one prefix for a sender.
func sendSet(w *world, to, sender id, setID uint64) {
	w.t.Helper()
	q := &rpc.Poll{Sender: sender, SetID: setID, Prefixes: rpc.Prefixes{[]byte("other")}, Bytes: 1000, Parts: []rpc.Part{{}}}
	if err := w.node(to).Execute(rpc.NewCaller(w.t.Context()), q); err != nil {
		w.t.Fatal(err)
	}
}

// A cancelled poll may arrive after the one that has replaced it.
func TestNodeResendsPrefixesWhenPrimaryHasLostThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := remotePrimary(t, 0)
		defer w.close()
		mirrors, stop := watchPrefixes(w, "a/", "z/")
		defer stop()
		time.Sleep(time.Second)

		sendSet(w, 2, 1, 7)

		for _, m := range mirrors {
			expectLagWithin(m, 100*time.Millisecond)
		}
	})
}

func TestPrimaryKeepsOneSetOfWatchedPrefixesPerPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()

		for i := range uint64(100) {
			sendSet(w, 1, partition.NodeID(100+i), 1) // no peer
			sendSet(w, 1, 2, 1+i)
			sendSet(w, 1, 3, 1+i)
		}

		if n := len(w.node(1).changefeeds.prefixSets.bySender); n != 2 {
			t.Errorf("it keeps %d sets for two peers", n)
		}
	})
}
