package host

import (
	"bytes"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func TestBackupsAndTransfersReadSegmentedValuesSequentially(t *testing.T) {
	const count = 400
	sizeOf := func(i int) int { return []int{5000, 5000, 5000, 100}[i%4] }

	for name, pageBytes := range map[string]int{"backup": rpc.SnapshotPageBytes, "transfer": chunkBytes} {
		t.Run(name, func(t *testing.T) {
			view, disk := uncachedView(t, count, sizeOf)

			states := readInPages(t, view, pageBytes)

			if reads, _ := disk.takeCounts(); reads > count/4 {
				t.Errorf("%d values took %d disk reads, want at most %d", count, reads, count/4)
			}
			if len(states) != count {
				t.Fatalf("got %d records, want %d", len(states), count)
			}
			for i, s := range states {
				if s.LeftOut != 0 || !bytes.Equal(s.Value, randomBytes(i, sizeOf(i))) {
					t.Fatalf("%s: got %d bytes with %d left out, want the stored value", s.Key, len(s.Value), s.LeftOut)
				}
			}
		})
	}
}

// readInPages returns all records of a view, and checks that no page has more than pageBytes of values.
func readInPages(t *testing.T, view *replicaView, pageBytes int) (all []partition.KeyState) {
	var after []byte
	for {
		page, last, err := view.next(after, func(size, value int) bool { return size+value <= pageBytes })
		succeed(t, err)

		size := 0
		for _, s := range page {
			size += len(s.Value)
		}
		if size > pageBytes {
			t.Fatalf("a page has %d bytes of values, want at most %d", size, pageBytes)
		}

		all = append(all, page...)
		if last {
			return all
		}
		after = page[len(page)-1].Key
	}
}
