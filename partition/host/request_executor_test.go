package host

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

// slowReads is a file system on which a test can hold up one read of the store.
type slowReads struct {
	*disk
	hold    atomic.Bool // the next read waits for release
	release chan struct{}
}

func (d *slowReads) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.disk.Open(name, options...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return slowReadFile{f, d}, nil
}

type slowReadFile struct {
	vfs.File
	disk *slowReads
}

func (f slowReadFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.disk.hold.CompareAndSwap(true, false) {
		<-f.disk.release
	}
	return f.File.ReadAt(p, offset)
}

// coldKey has the value "v" in a host of openCold.
const coldKey = "key20"

// openCold opens a host that has coldKey on disk, and not in its cache; close it.
func openCold(t *testing.T) (h *Host, d *slowReads, closeAll func()) {
	t.Helper()
	d = &slowReads{disk: newDisk(0), release: make(chan struct{})}
	h, closeAll = openOn(t, d, nil)
	random := rand.NewChaCha8([32]byte{})
	for i := range 40 {
		op := partition.Op{Kind: partition.OpPut, Key: fmt.Appendf(nil, "key%02d", i), Value: []byte("v")}
		if string(op.Key) != coldKey { // the others keep it out of the blocks that are read at startup
			op.Value = make([]byte, 3<<10) // a larger one would be stored apart from its record
			_, _ = random.Read(op.Value)   // never fails
		}
		if _, _, err := h.Write(t.Context(), op); err != nil {
			t.Fatal(err)
		}
	}
	closeAll()
	h, closeAll = openOn(t, d, nil)
	synctest.Wait()
	return h, d, closeAll
}

// overtake calls first, and calls second while first waits for the disk. It returns when both have returned.
func (d *slowReads) overtake(t *testing.T, first, second func()) {
	t.Helper()
	d.hold.Store(true)
	done := make(chan struct{})
	go func() {
		defer close(done)
		first()
	}()
	synctest.Wait()
	if d.hold.Swap(false) {
		t.Error("the key was not read from the disk")
	}
	second()
	close(d.release)
	<-done
}

// The store returns the record as of the start of the read. The core must detect that it may be stale.
func TestRenewalDoesNotUndoConcurrentWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, d, closeAll := openCold(t)
		defer closeAll()
		d.overtake(t, func() {
			op := partition.Op{Kind: partition.OpRenew, Key: []byte(coldKey), TTL: time.Hour}
			if _, _, err := h.Write(t.Context(), op); err != nil {
				t.Error(err)
			}
		}, func() {
			if _, _, err := h.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte(coldKey), Value: []byte("new")}); err != nil {
				t.Error(err)
			}
		})
		res, err := h.Get(t.Context(), []byte(coldKey), 100)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Close()
		if got := string(res.Record.Value); got != "new" {
			t.Errorf("got %q: the renewal has undone an acknowledged write", got)
		}
	})
}

// The primary cannot know whether a read has seen a write that started meanwhile, and that write may still be undone.
// So it must check for pending writes after the read, not before.
func TestReadWaitsForWriteThatStartedDuringIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, d, closeAll := openCold(t)
		defer closeAll()
		written := make(chan error, 1)
		d.overtake(t, func() {
			res, err := h.Get(t.Context(), []byte(coldKey), 100)
			if got := string(res.Record.Value); err != nil || got != "new" {
				t.Errorf("got %q, %v, want the result of the open write", got, err)
			}
			res.Close()
		}, func() {
			d.delay.Store(int64(10 * time.Millisecond))
			go func() {
				_, _, err := h.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte(coldKey), Value: []byte("new")})
				written <- err
			}()
			synctest.Wait()
		})
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
}
