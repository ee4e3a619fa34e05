package repository

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/objstore"
)

// legalHold refuses to delete the objects that have a text in their names.
type legalHold struct {
	objstore.Writer
	text string
}

func (h legalHold) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, h.text) {
		return fs.ErrPermission
	}
	return h.Writer.Delete(ctx, name)
}

func TestUndeletableObjectDoesNotBlockOtherWork(t *testing.T) {
	start := newWorld(t)
	start.grow("fFiFF")
	objects, _ := start.store.List(t.Context(), chainName(2))
	for _, held := range objects {
		w := start.clone(t)
		w.writer.lock = legalHold{w.store, held.Name}
		_, err := w.writer.Expire(t.Context(), time.Minute, nil)
		expectError(t, err, "permission denied")
		if left, _ := w.store.List(t.Context(), chainName(1)); len(left) > 0 {
			t.Errorf("a hold on %s has kept %v", held.Name, left)
		}

		w.restart()
		w.writer.lock = legalHold{w.store, held.Name}
		w.grow("i")
		w.expectWhole()

		w.restart() // without the hold
		w.onData(func(string) error { return errors.New("the chain is read back again") })
		_, err = w.writer.Expire(t.Context(), 2*time.Minute, nil)
		must(t, err)

		w.restart()
		w.grow("F")
		w.expectExpires(time.Second, 3)
		if len(w.store.objects) != 2 {
			t.Errorf("after a hold on %s, one point has %d objects", held.Name, len(w.store.objects))
		}
	}
}

func TestBackupsContinueWhenStoreRejectsDeletes(t *testing.T) {
	w := newWorld(t)
	w.writer.lock = legalHold{w.store, ""}
	w.fillHalf(AddOptions{})
	w.writer.lock = legalHold{w.store, ""}
	var warning error
	w.writer.Warn = func(err error) { warning = err }

	w.growInPieces()
	w.grow("iF")

	expectError(t, warning, "cannot delete an object that no restore point needs")
	w.expectWhole()
}

func TestBackupDeletesMarkerFilesLeftByOlderRelease(t *testing.T) {
	w := newWorld(t)
	id := newPoint(1, 0, w.cut.Time).ID
	w.store.objects[id+verifiedExt] = nil
	w.store.objects[id+GivenUp.ext()] = nil

	w.grow("f")

	if len(w.store.objects) != 2 {
		t.Errorf("one point has %d objects", len(w.store.objects))
	}
}

func TestBackupFailsWhenLockIsLostDuringCleanup(t *testing.T) {
	w := newWorld(t)
	w.store.intercept = func(apply func()) error {
		if len(w.store.objects) == 3 { // only the marker's delete is left
			return objstore.ErrLockLost
		}
		apply()
		return nil
	}

	_, err := w.add(AddOptions{})

	expectError(t, err, objstore.ErrLockLost.Error())
}

func TestBackupsStayIntactWhenTimedOutUploadCompletesLater(t *testing.T) {
	for failAt := 1; failAt <= 3; failAt++ { // the marker, the data and the manifest
		w := newWorld(t)
		w.grow("f")
		var land func()
		requests := 0
		w.store.intercept = func(apply func()) error {
			if requests++; requests != failAt {
				apply()
				return nil
			}
			land = apply
			return context.DeadlineExceeded
		}

		_, err := w.writer.add(t.Context(), w.open, AddOptions{}, false)
		expectError(t, err, "deadline exceeded")
		land()

		w.expectWhole()
		w.restart()
		w.grow("i")
		if points := w.expectWhole(); len(w.store.objects) != 2*len(points) {
			t.Errorf("%d points have %d objects", len(points), len(w.store.objects))
		}
	}
}
