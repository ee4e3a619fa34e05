package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func unlimitedMemory(int) (release func(), err error) { return func() {}, nil }

func TestSnapshotOfPrefixReadsNoOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, func(*Config) {})
		defer closeAll()
		large := make([]byte, 2*rpc.SnapshotPageBytes)
		for _, key := range []string{"a", "b", "b/", "b/1", "b/\xff", "b0", "c"} {
			h.do(t, partition.OpPut, key, large)
		}

		var keys []string
		err := h.SnapshotOf(t.Context(), 0, []byte("b/"), unlimitedMemory, func(page partition.Page) error {
			for _, item := range page.Items {
				keys = append(keys, string(item.Key))
			}
			return nil
		})
		if got := strings.Join(keys, " "); err != nil || got != "b/ b/1 b/\xff" {
			t.Errorf("got %q, %v", got, err)
		}

		h.pacer.mu.Lock()
		defer h.pacer.mu.Unlock()
		if values := h.pacer.charged / len(large); values > 3 {
			t.Errorf("%d values were read for 3", values)
		}
	})
}

// The store cannot free space while a view is open.
func TestSnapshotViewOfSlowReaderIsClosed(t *testing.T) {
	const pages = 40
	for _, c := range []struct {
		pause time.Duration // after each page
		want  error
	}{{viewGracePeriod / pages, nil}, {viewIdleTimeout - time.Second, partition.ErrUnavailable}} {
		t.Run(fmt.Sprint(c.pause), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, closeAll := openFilled(t, filling{values: pages})
				defer closeAll()
				err := h.SnapshotOf(t.Context(), 0, nil, unlimitedMemory, func(partition.Page) error { time.Sleep(c.pause); return nil })
				if !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}

// snapshot returns what a node reads of partition 0. It calls meanwhile after the first page.
func (w *world) snapshot(through id, meanwhile func()) (map[string]string, error) {
	got := make(map[string]string)
	reserved := 0
	reserve := func(bytes int) (func(), error) {
		reserved = bytes
		return func() { reserved = 0 }, nil
	}
	pages := 0
	err := w.node(through).SnapshotOf(context.Background(), 0, nil, reserve, func(page partition.Page) error {
		for _, item := range page.Items {
			if size := len(item.Record.Value); size > rpc.SnapshotPageBytes && size != reserved {
				w.t.Errorf("a value of %d bytes comes, and memory for %d was reserved", size, reserved)
			}
			got[string(item.Key)] = string(item.Record.Value)
		}
		if pages++; pages == 1 {
			meanwhile()
		}
		return nil
	})
	return got, err
}

//test:race
func TestSnapshotIsPointInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		if got, err := w.snapshot(2, func() {}); err != nil || len(got) != 0 {
			t.Errorf("of an empty partition: got %d keys, %v", len(got), err)
		}

		want := map[string]string{"large": strings.Repeat("l", 5*rpc.SnapshotPageBytes), "zero": ""}
		for i := range 200 {
			want[fmt.Sprint("key", i)] = strings.Repeat("v", 1000)
		}
		for key, value := range want {
			w.put(1, key, value)
		}
		w.put(1, "deleted", "v")
		w.del(1, "deleted")

		for through := id(1); through <= 2; through++ {
			got, err := w.snapshot(through, func() {
				for key := range want {
					w.put(1, key, "later")
				}
				w.put(1, "new", "v")
			})
			if err != nil || !maps.Equal(got, want) {
				t.Errorf("through node %d: got %d keys, %v, want %d as they were", through, len(got), err, len(want))
			}

			for key, value := range want {
				w.put(1, key, value)
			}
			w.del(1, "new")
		}

		got, err := w.snapshot(2, func() {
			w.shared.place(func(int) []id { return []id{2, 1} })
			w.waitUntilPlaced(10 * time.Second)
		})
		if !errors.Is(err, partition.ErrUnavailable) || len(got) == len(want) {
			t.Errorf("with another primary: got %d keys, %v, want an error", len(got), err)
		}

		if _, err := w.snapshot(1, func() { time.Sleep(2 * viewIdleTimeout) }); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("of a reader who pauses for too long: got %v", err)
		}
	})
}

// A failover may undo a write that is not committed.
func TestSnapshotHasNoUncommittedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodes(t, nil)
		defer w.close()
		readPage := func() (*rpc.SnapshotPage, error) {
			q := &rpc.SnapshotPage{MaxBytes: 1 << 10}
			return q, w.node(1).Execute(rpc.NewCaller(t.Context()), q)
		}
		if q, err := readPage(); err != nil || len(q.Items) != 1 {
			t.Fatalf("before the write: got %+v, %v", q.Items, err)
		}
		w.writeWhileIsolated(t.Context())
		q, err := readPage()
		if wantOnly(t, err, partition.ErrUnavailable); len(q.Items) > 0 {
			t.Errorf("the snapshot has %q", q.Items[0].Record.Value)
		}
	})
}
