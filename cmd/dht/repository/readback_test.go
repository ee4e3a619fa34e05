package repository

import (
	"io"
	"io/fs"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// serve is grow for a service whose reads end before its next point.
func (w *world) serve(kinds string) (last Added) {
	w.t.Helper()
	w.writer.ReadsBack = true
	for _, kind := range kinds {
		last = w.grow(string(kind))
		w.writer.awaitReadBack(nil)
	}
	return last
}

// onData calls read, one at a time, whenever the writer reads the data of a point or piece. An error fails that read.
func (w *world) onData(read func(name string) error) {
	var mu sync.Mutex
	w.writer.store = watchedStore{w.store, func(name string, object io.Reader) io.Reader {
		if !strings.HasSuffix(name, dataExt) {
			return object
		}

		mu.Lock()
		defer mu.Unlock()
		if err := read(name); err != nil {
			return iotest.ErrReader(err)
		}
		return object
	}}
}

func TestContinuousBackupVerifiesEachObjectOnce(t *testing.T) {
	w := newWorld(t)
	w.writer.Warn = func(err error) { t.Error(err) }
	reads := 0
	w.onData(func(string) error {
		reads++
		return nil
	})

	must(t, w.fill(AddOptions{}))
	w.serve("fiiFiF")
	w.expectExpires(time.Minute, 3)

	if reads != 4+6 {
		t.Errorf("four pieces and six points took %d reads", reads)
	}
}

func TestRoutineVerificationIsSkippedWhenStoreChecksumsUploads(t *testing.T) {
	w := newWorld(t)
	w.grow("fi")
	w.restart()
	w.writer.TrustsUploads = true
	reads := 0
	w.onData(func(string) error {
		reads++
		return nil
	})

	w.serve("iiFiFi")
	if reads != 3 {
		t.Errorf("got %d reads, want those of the first three points", reads)
	}

	reads = 0
	w.writer.lock = legalHold{w.store, manifestExt}
	_, err := w.writer.Expire(t.Context(), time.Second, nil)
	expectError(t, err, "permission denied")
	w.writer.lock = w.store
	w.expectExpires(time.Second, 6)
	if reads != 2 {
		t.Errorf("two attempts to delete took %d reads, want those of the last two points", reads)
	}
}

func TestCorruptionFoundByVerificationStartsNewChain(t *testing.T) {
	whole := newWorld(t)
	whole.growInPieces()
	whole.grow("i")
	for name := range whole.store.objects {
		if !strings.HasSuffix(name, dataExt) {
			continue
		}
		w := whole.clone(t)
		w.flip(name)

		if why := w.serve("if").WhyFull; !strings.Contains(why, name) {
			t.Errorf("after damage to %s, the point is full because %q", name, why)
		}
		w.expectRestores(w.serve("i").Point, "")
	}
}

func TestBadSectorInIncrementStartsNewChain(t *testing.T) {
	w := newWorld(t)
	w.serve("fi")
	w.onData(func(string) error { return syscall.EIO })

	w.serve("if")
}

func TestOldBackupsAreNotDeletedWhileOutagePreventsVerification(t *testing.T) {
	w := newWorld(t)
	w.onData(func(string) error { return errKilled })
	w.serve("fiFF")

	_, err := w.writer.Expire(t.Context(), time.Minute, nil)
	expectError(t, err, "killed")

	w.writer.store = w.store
	w.expectExpires(time.Minute, 2)
}

func TestWriterContinuesWithoutReadPermission(t *testing.T) {
	w := newWorld(t)
	w.fillHalf(AddOptions{})
	w.onData(func(string) error { return fs.ErrPermission })
	warnings := 0
	w.writer.Warn = func(error) { warnings++ }

	must(t, w.fill(AddOptions{}))
	w.serve("fiiFF")
	w.expectExpires(time.Minute, 3)

	if warnings != 1+3 {
		t.Errorf("resumed pieces and three chains gave %d warnings", warnings)
	}
	_, err := w.writer.Expire(t.Context(), time.Second, nil)
	expectError(t, err, "permission denied") // the sizes do not vouch for an only chain
}

func TestRetentionFailsIfTruncatedBackupCannotBeRead(t *testing.T) {
	w := newWorld(t)
	w.onData(func(string) error { return fs.ErrPermission })
	short := w.serve("fiF").ID + dataExt
	w.serve("F")
	w.store.objects[short] = w.store.objects[short][:10]

	_, err := w.writer.Expire(t.Context(), time.Minute, nil)

	expectError(t, err, "permission denied")
}

func TestListNeedsNoPermissionToRead(t *testing.T) {
	w := newWorld(t)
	w.growInPieces()
	store := watchedStore{w.store, func(string, io.Reader) io.Reader { return iotest.ErrReader(fs.ErrPermission) }}

	if points, err := List(t.Context(), store); err != nil || len(points) != 1 || points[0].Err != nil {
		t.Errorf("got %v, %v", points, err)
	}
}

func (w *world) slowDownReads(delay time.Duration) {
	w.writer.store = watchedStore{w.store, func(name string, object io.Reader) io.Reader {
		if strings.HasSuffix(name, dataExt) {
			time.Sleep(delay)
		}
		return object
	}}
}

func TestDeletingChainCancelsItsVerification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		old := w.grow("f")
		w.serve("FF")
		w.slowDownReads(time.Second)
		w.writer.startReadBack(t.Context(), chain{old.Point})
		defer w.writer.Close()

		w.expectExpires(time.Minute, 1)

		if w.writer.reading != nil {
			t.Error("the read goes on, and would take the deletion for damage")
		}
	})
}
