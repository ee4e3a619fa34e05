package repository

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record/backupfile"
)

var errKilled = errors.New("killed")

// growInPieces adds a full point of four pieces.
func (w *world) growInPieces() Added {
	w.t.Helper()
	must(w.t, w.fill(AddOptions{}))
	return w.grow("f")
}

// fillHalf adds two pieces, and restarts the writer.
func (w *world) fillHalf(o AddOptions) {
	w.t.Helper()
	enough := w.wholeReads + 2
	w.onRead = func(*modelCut) error {
		if w.wholeReads == enough {
			return errKilled
		}
		return nil
	}
	expectError(w.t, w.fill(o), "killed")
	w.onRead = nil
	w.restart()
}

// pieceObjects returns the sorted names of all objects of pieces.
func (w *world) pieceObjects() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.store.objects)), func(name string) bool { return !strings.Contains(name, piecesFolder) })
}

func TestKilledFullBackupRereadsAtMostOnePartitionOnResume(t *testing.T) {
	const steps = 5*4 - 1 // the requests of four pieces and their point, up to its manifest
	for step := range steps {
		w := newWorld(t)
		requests := 0
		w.store.intercept = func(apply func()) error {
			if requests++; requests > step {
				return errKilled
			}
			apply()
			return nil
		}
		err := w.fill(AddOptions{})
		if err == nil {
			_, err = w.add(AddOptions{})
		}
		expectError(t, err, "killed")

		w.store.intercept = nil
		w.restart()
		if len(w.expectWhole()) == 0 {
			w.growInPieces()
		}
		w.grow("i")

		if len(w.expectWhole()) != 2 || w.wholeReads > 5 || len(w.store.objects) != 2*(4+2) {
			t.Errorf("step %d: four partitions took %d reads, and left %d objects", step, w.wholeReads, len(w.store.objects))
		}
	}
}

func TestIncrementsContinueWhenFullBackupFails(t *testing.T) {
	w := newWorld(t)
	w.grow("f")
	expectIncrement := func() {
		t.Helper()
		w.onRead = nil
		added, err := w.addIncrement()
		if err != nil || added.Full || added.chain != 1 {
			t.Fatalf("got %+v, %v", added, err)
		}
	}

	w.fillHalf(AddOptions{})
	_, err := w.add(AddOptions{})
	expectError(t, err, ErrNeedsPieces.Error())
	expectIncrement()

	must(t, w.fill(AddOptions{}))
	w.onRead = func(*modelCut) error { return errKilled }
	if _, err := w.add(AddOptions{}); !errors.As(err, new(FullError)) {
		t.Errorf("the full point fails with %v", err)
	}
	expectIncrement()

	full := w.grow("f")
	if points := w.expectWhole(); len(points) != 4 || points[3].Size != full.Size {
		t.Errorf("after %+v the points are %+v", full, points)
	}
	w.grow("F")
	w.expectExpires(time.Second, 4)
	if len(w.store.objects) != 2 {
		t.Errorf("--keep has left %q", w.pieceObjects())
	}
}

func TestFullBackupResumesOnlyUsablePieces(t *testing.T) {
	forced := AddOptions{Full: true}
	for name, c := range map[string]struct {
		first, second AddOptions
		meanwhile     func(*world)
		isResumed     bool
	}{
		"a restart":       {isResumed: true},
		"--full twice":    {first: forced, second: forced, isResumed: true},
		"--full at first": {first: forced, isResumed: true},
		"--full later":    {second: forced},
		"a rollback":      {meanwhile: func(w *world) { w.voidBefore = len(w.history) }},
		"a week":          {meanwhile: func(w *world) { w.cut.Time = w.cut.Time.Add(maxChainAge) }},
		"a flipped bit":   {meanwhile: func(w *world) { w.flip(w.pieceObjects()[1]) }},
		"a lost object":   {meanwhile: func(w *world) { delete(w.store.objects, w.pieceObjects()[1]) }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.grow("f")
			w.fillHalf(c.first)
			first := w.pieceObjects()[0]
			if c.meanwhile != nil {
				c.meanwhile(w)
			}

			must(t, w.fill(c.second))
			added, err := w.add(c.second)
			must(t, err)

			w.expectWhole()
			if left := w.pieceObjects(); len(left) != 2*4 || (left[0] == first) != c.isResumed {
				t.Errorf("%s has become %q", first, left)
			}
			if (added.WhyFull != "") != (w.voidBefore > 0) {
				t.Errorf("the point is full because %q", added.WhyFull)
			}
		})
	}
}

func TestResumableBackupRejectsDifferentClusterUnlessForced(t *testing.T) {
	w := newWorld(t)
	w.grow("f")
	w.cut.Cluster = "two"
	expectError(t, w.fill(AddOptions{}), "add --full")

	must(t, w.fill(AddOptions{Full: true}))
	if added := w.grow("F"); added.Loss != Replaced {
		t.Errorf("got %+v", added)
	}
}

func TestCorruptPieceIsReportedAndNeverRestored(t *testing.T) {
	whole := newWorld(t)
	full := whole.growInPieces()
	last := whole.grow("i")
	for _, name := range append(whole.pieceObjects(), full.ID+dataExt) {
		w := whole.clone(t)
		for _, harm := range []func(){func() { w.flip(name) }, func() { delete(w.store.objects, name) }} {
			harm()
			_, damage := w.check()
			expectError(t, errors.Join(damage...), name)
			_, err := Open(t.Context(), w.store, last.Point, OpenOptions{})
			expectError(t, err, name)
		}
		w.grow("f")
	}
}

func TestPieceFilesAreRejectedAsStandaloneBackups(t *testing.T) {
	w := newWorld(t)
	w.growInPieces()
	for name, data := range w.store.objects {
		if strings.HasSuffix(name, dataExt) {
			_, err := backupfile.OpenFile(bytes.NewReader(data))
			expectError(t, err, "restore from the repository")
		}
	}
}

func TestRestoreOfPiecewiseBackupNeedsLittleTemporarySpace(t *testing.T) {
	w := newWorld(t)
	for i := range 100 {
		w.keys[fmt.Sprint("k", i)] = w.noise(1000)
	}

	r, err := Open(t.Context(), w.store, w.growInPieces().Point, OpenOptions{})
	must(t, err)
	defer r.Close()

	if r.runs.out.size > 2000 {
		t.Errorf("a few changes take %d bytes of temporary space", r.runs.out.size)
	}
}

// Older releases ignore five-digit indexes. They must reject point 9999, or they would mistake it for the latest point.
func TestChainSupportsFiveDigitIndexes(t *testing.T) {
	w := newWorld(t)
	next := &plan{newest: chain{newPoint(1, maxFirstFormatIndex-1, w.cut.Time)}, latest: new(manifest)}
	for range 2 {
		added, m := next.pointFor(w.cut)
		if m.Format != piecesFormat {
			t.Errorf("%s has format %d", m.ID, m.Format)
		}
		next.newest = append(next.newest, added.Point)
		w.store.objects[m.ID+manifestExt] = nil
	}

	points, err := List(t.Context(), w.store)
	if err != nil || len(points) != 2 || points[1].index != maxFirstFormatIndex+1 {
		t.Errorf("got %v, %v", points, err)
	}
}

// A repository without a point does not belong to a prefix yet.
func TestFullBackupDoesNotResumePartialBackupOfAnotherPrefix(t *testing.T) {
	w := newWorld(t)
	w.fillHalf(AddOptions{Prefix: "users/"})

	must(t, w.fill(AddOptions{}))
	w.grow("f")

	w.expectWhole()
}

func TestCorruptBackupPieceFromEarlierRunIsDetected(t *testing.T) {
	w := newWorld(t)
	must(t, w.fill(AddOptions{}))
	w.restart()
	w.flip(w.pieceObjects()[1])

	_, err := w.add(AddOptions{})

	expectError(t, err, ErrNeedsPieces.Error())
	w.growInPieces()
	w.expectWhole()
}

// The writer detects the loss from PiecesSize, which each increment copies from its parent.
func TestMissingLastPiecesAreDetectedWithoutReadingData(t *testing.T) {
	whole := newWorld(t)
	whole.growInPieces()
	whole.grow("ii")
	for _, piecesLeft := range []int{3, 0} {
		w := whole.clone(t)
		for _, name := range w.pieceObjects()[2*piecesLeft:] {
			delete(w.store.objects, name)
		}

		points, err := List(t.Context(), w.store)
		must(t, err)
		for _, p := range points {
			expectError(t, p.Err, "pieces/0003-")
		}
		if why := w.grow("f").WhyFull; !strings.Contains(why, "a piece is missing") {
			t.Errorf("the next point is full because %q", why)
		}
	}
}
