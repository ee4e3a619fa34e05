package host

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// An isolated primary does not know that it has a successor, which would accept the late requests of the delete.
func TestFenceDoesNotCountAtPrimaryWithoutLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodesInMemory(t)
		defer w.close()
		p := w.partitionOf("k")
		primary := w.shared.latest().Rows[p].Primary
		setFence := func() (finished int, err error) {
			fence := rpc.DeleteFence{Partitions: []partition.ID{p}, Prefix: []byte("k")}
			err = w.node(primary).Execute(rpc.NewCaller(t.Context()), &fence)
			return fence.Finished, err
		}

		w.put(primary, "k", "v")
		if finished, err := setFence(); finished != 1 || err != nil {
			t.Errorf("with leases: got %d, %v, want the fence to count", finished, err)
		}

		w.isolate(primary, true)
		time.Sleep(10 * time.Second)
		if finished, err := setFence(); finished != 0 || err == nil {
			t.Errorf("without leases: got %d, %v, want an error", finished, err)
		}
	})
}
