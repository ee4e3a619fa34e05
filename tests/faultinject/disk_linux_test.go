//go:build e2e

package faultinject

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func newTestDisk(t *testing.T) *Disk {
	if err := CheckDiskFaults(); err != nil {
		t.Skip(err)
	}
	return NewDisk(t, t.TempDir())
}

// startSync syncs a new file in dir, on the thread that the disk intercepts.
func startSync(t *testing.T, d *Disk, dir string) <-chan error {
	file, err := os.Create(filepath.Join(dir, "file"))
	harness.Must(t, err)
	result := make(chan error, 1)
	d.onThread <- func() { result <- errors.Join(file.Sync(), file.Close()) }
	return result
}

func TestDiskFailsOnlyMatchingCallsOnItsOwnFiles(t *testing.T) {
	d := newTestDisk(t)

	d.Set(DiskRule{Ops: DiskSync, Fail: true})
	if err := <-startSync(t, d, d.dir); !errors.Is(err, syscall.EIO) {
		t.Errorf("a file on the disk: got %v, want EIO", err)
	}
	if err := <-startSync(t, d, t.TempDir()); err != nil {
		t.Errorf("a file elsewhere: %v", err)
	}

	d.Set(DiskRule{Ops: DiskRead, Fail: true})
	if err := <-startSync(t, d, d.dir); err != nil {
		t.Errorf("while only reads fail: %v", err)
	}
}

func TestDiskHangsUntilItIsHealed(t *testing.T) {
	d := newTestDisk(t)
	d.Set(DiskRule{Ops: DiskWrite | DiskSync, Hang: true})

	result := startSync(t, d, d.dir)
	select {
	case err := <-result:
		t.Fatalf("the sync has returned: %v", err)
	case <-time.After(quietPeriod):
	}

	d.Heal()
	harness.Must(t, <-result)
}
