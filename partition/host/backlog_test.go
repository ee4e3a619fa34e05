package host

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestBacklogOfAFollowerHoldsUpOnlyWritesThatWouldJoinIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small, large = 100, 2 << 20
		w := newWorld(t, shape{partitions: 4, replicas: 2, nodes: 3})
		defer w.close()
		followers := []id{n2, n2, n2, n3}
		w.shared.place(func(p int) []id { return []id{n1, followers[p]} })
		w.waitUntilPlaced(10 * time.Second)

		put := func(p partition.ID, size int) error {
			op := partition.Op{Kind: partition.OpPut, Value: make([]byte, size)}
			for i := 0; op.Key == nil || w.partitionOf(string(op.Key)) != p; i++ {
				op.Key = fmt.Append(nil, "key", i)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			_, _, err := w.node(n1).Write(ctx, op)
			return err
		}
		mustPut := func(what string, p partition.ID, size int) {
			t.Helper()
			if err := put(p, size); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
		mustPut("a large write that opens the link to n2", 0, large)
		mustPut("a large write that opens the link to n3", 3, large)

		start := time.Now()
		for _, to := range []id{n2, n3} {
			w.net.edit(func() { w.net.links[link{n1, to, partition.Bulk}].last = start.Add(backlogAge + 1500*time.Millisecond) })
		}
		wantOnly(t, put(3, large), partition.ErrUnknown)
		for range maxBacklogBytes/large + 1 {
			wantOnly(t, put(0, large), partition.ErrUnknown) // a young queue may be long
		}
		time.Sleep(backlogAge)

		wantOnly(t, put(1, large), partition.ErrUnavailable)
		mustPut("a small write", 2, small)
		wantOnly(t, put(3, large), partition.ErrUnknown) // n3 is as late, but with few bytes

		time.Sleep(2 * time.Second)
		mustPut("a large write after the backlog", 1, large)
		if !slices.Contains(w.shared.latest().Table[1].InSync, n2) {
			t.Error("the follower was dropped, so the test shows nothing")
		}
	})
}
