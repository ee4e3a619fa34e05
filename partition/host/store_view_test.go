package host

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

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

// A primary with the only replica must still resolve the intents that it can read.
func TestIntentsBeforeCorruptOneAreLoaded(t *testing.T) {
	for name, valueBytes := range map[string]int{"inline values": 3000, "segmented values": 5000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const count = 100
				w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
				defer w.close()
				w.shared.place(spread(1))
				w.waitUntilPlaced(10 * time.Second)
				for i := range count {
					w.lock(1, putLine(fmt.Sprint("key", i), string(randomBytes(i, valueBytes))))
				}

				fs := w.kill(1)
				flushWAL(t, fs)
				flipBit(t, fs)
				w.start(1, fs, 2)
				synctest.Wait()
				intents, err := w.node(1).transfers.readIntents(0)
				succeed(t, err)

				if len(intents) == 0 || len(intents) == count {
					t.Errorf("got %d of %d intents, want those before the corrupt block", len(intents), count)
				}
				for _, intent := range intents {
					if len(intent.Value) < valueBytes {
						t.Fatalf("%q: got %d bytes, want at least %d", intent.Key, len(intent.Value), valueBytes)
					}
				}
			})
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
