package limits

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage"
)

func TestFullDiskStaysReadOnlyUntilFreeSpaceIsWellAboveReserve(t *testing.T) {
	fs := vfs.NewMem()
	store, err := storage.Open(storage.Options{Dir: "store", FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	d := &Disk{store: store, reserve: 1000}
	for _, step := range []struct {
		free, total int
		want        bool
	}{
		{1000, 100_000, false}, {999, 100_000, true}, {1249, 100_000, true}, {1250, 100_000, false},
		{1000, 100_000, false}, {499, 4000, true}, {600, 4000, true}, {625, 4000, false},
	} {
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: uint64(step.free), TotalBytes: uint64(step.total)})
		was := d.isFull()
		changed, err := d.update()
		if got := d.isFull(); err != nil || got != step.want || changed != (got != was) {
			t.Errorf("%d of %d free: read-only %t, changed %t, %v; want %t", step.free, step.total, got, changed, err, step.want)
		}
	}

	d.reserve = -1
	fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 4000})
	if d.update(); d.isFull() {
		t.Error("read-only without a reserve")
	}
}
