package storage_test

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/tests/harness"
)

// Excise reads tables while it holds the database's mutex. A simulated delay there would hang the simulation as soon as
// another goroutine wanted that mutex.
func TestColdDiskDelaysNoReadUnderPebblesMutex(t *testing.T) {
	disk := &storagetest.ColdFS{FS: vfs.NewMem()}
	db, err := pebble.Open("", &pebble.Options{FS: disk, FormatMajorVersion: pebble.FormatNewest, DisableTableStats: true})
	harness.Must(t, err)
	defer db.Close()
	for i := range 1000 {
		harness.Must(t, db.Set(fmt.Appendf(nil, "k%03d", i), make([]byte, 100), pebble.NoSync))
	}
	harness.Must(t, db.Flush())
	disk.IsCold.Store(true)

	harness.Must(t, db.Excise(t.Context(), pebble.KeyRange{Start: []byte("k400"), End: []byte("k600")}))
	if reads := disk.Reads.Load(); reads != 0 {
		t.Errorf("%d reads of Excise were delayed, want none", reads)
	}

	_, value, err := db.Get([]byte("k100"))
	harness.Must(t, err)
	defer value.Close()
	if disk.Reads.Load() == 0 {
		t.Error("no read of Get was delayed")
	}
}
