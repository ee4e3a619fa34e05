package host

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// openTransferSource opens a host that is primary of the only partition, to read transfers from.
func openTransferSource(t *testing.T) *Host {
	h, closeAll := openTest(t, nil)
	t.Cleanup(closeAll)
	await(t, "the host is up", func() bool { return h.router.Routes().Up })
	return h
}

//test:race
func TestTransferIsClosedWhenCancelled(t *testing.T) {
	h := openTransferSource(t)
	for i := range 6 {
		h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, chunkBytes))
	}
	open := func() string { return fmt.Sprint(slices.Sorted(maps.Keys(h.openTransfers()))) }
	h.queueJobs([]replica.Job{
		{Kind: replica.JobTransfer, Term: 99, Transfer: 1, Snapshot: true},
		{Kind: replica.JobCancel, Transfer: 1},
		{Kind: replica.JobTransfer, Term: 99, Transfer: 2, Snapshot: true},
	})
	await(t, "transfer 2 is under way, 1 closed", func() bool { return open() == "[2]" })
	h.queueJobs([]replica.Job{{Kind: replica.JobNextChunk, Transfer: 2}, {Kind: replica.JobCancel, Transfer: 2}})
	await(t, "no transfer is open", func() bool { return open() == "[]" })
	h.queueJobs([]replica.Job{
		{Kind: replica.JobNextChunk, Transfer: 2}, {Kind: replica.JobCancel, Transfer: 77},
		{Kind: replica.JobTransfer, Term: 99, Transfer: 3, Snapshot: true},
	})
	await(t, "transfer 3 is under way", func() bool { return open() == "[3]" })
	// Close must end it, or the store would report an open view.
}

func (h *Host) queueJobs(jobs []replica.Job) {
	for _, job := range jobs {
		h.transfers.add(job)
	}
}

func (h *Host) openTransfers() map[uint64]*transferReader {
	h.transfers.mu.Lock()
	defer h.transfers.mu.Unlock()
	return maps.Clone(h.transfers.open)
}

// Only a transfer that no client waits for is paced, and it delays no other one.
func TestTransferIgnoresCapIfUrgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, func(c *Config) { c.BackgroundRate = 1000 })
		defer closeAll()
		time.Sleep(time.Second) // the build of the key index is charged to the pacer too
		for i := range 3 {
			h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, chunkBytes))
		}

		for i, c := range []struct {
			name        string
			first, next replica.Job
			keys        int64 // that are sent at once
		}{
			{"a move", replica.Job{}, replica.Job{}, 1},
			{"a second move", replica.Job{}, replica.Job{}, 0},
			{"a transfer that writes wait for", replica.Job{Urgent: true}, replica.Job{}, 2},
			{"a transfer in recovery", replica.Job{SingleChunk: true}, replica.Job{SingleChunk: true}, 3},
		} {
			c.first.Kind, c.first.Transfer, c.first.Snapshot = replica.JobTransfer, uint64(i+1), !c.first.SingleChunk
			c.next.Kind, c.next.Transfer = replica.JobNextChunk, uint64(i+1)
			before := h.Status().Totals.TransferKeys

			h.queueJobs([]replica.Job{c.first, c.next})
			synctest.Wait()
			if got := h.Status().Totals.TransferKeys - before; got != c.keys {
				t.Errorf("%s: %d keys are sent before a wait, want %d", c.name, got, c.keys)
			}
		}
	})
}

func TestTransferStatusReportsSnapshotProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, nil)
		defer closeAll()
		for i := range 4 {
			h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, chunkBytes))
		}
		h.queueJobs([]replica.Job{{Kind: replica.JobTransfer, Transfer: 1, Snapshot: true}})
		synctest.Wait()
		if all := h.Status().Transfers; len(all) != 1 || all[0].Bytes/chunkBytes != 1 || all[0].Total/chunkBytes != 4 {
			t.Errorf("got %+v, want one chunk of four", all)
		}
	})
}

// With this cap a chunk waits for longer than the core waits for any acknowledgement.
func TestLowBandwidthLimitDoesNotMakeTransferResendKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const values, rate = 8, chunkBytes / 16
		w := &world{t: t, shared: newSharedMap(shape{partitions: 1, replicas: 1, nodes: 2}), net: newNetwork(7), nodes: make(map[id]*node)}
		defer w.close()
		w.edit = func(c *Config) { c.BackgroundRate = rate }
		w.start(1, newDiskInMemory(), 1)
		w.start(2, newDiskInMemory(), 1)
		for i := range values {
			w.put(1, fmt.Sprint("key", i), strings.Repeat("v", chunkBytes))
		}
		time.Sleep(time.Minute)
		start := time.Now()
		w.shared.place(func(int) []id { return []id{2} }) // a second copy would not be throttled
		w.waitUntilPlaced(10 * time.Minute)
		if took, want := time.Since(start), (values-1)*chunkBytes/rate*time.Second; took < want-time.Second || took > want+5*time.Second {
			t.Errorf("the transfer took %v, want about %v", took, want)
		}
		if got := w.node(1).Status().Totals.TransferKeys; got != values {
			t.Errorf("%d keys were sent, want %d", got, values)
		}
	})
}
