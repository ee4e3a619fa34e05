package repository

import (
	"io"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestExpireKeepsObjectsThatRetainedPointsNeed(t *testing.T) {
	w := newWorld(t)
	first := w.grow("f")
	foreign := []string{"notes.txt", "chain-000001/notes.pending", "chain-1/x.zst", first.ID + ".zst.copy", "copy/" + first.ID + ".zst"}
	for _, name := range foreign {
		w.store.objects[name] = []byte("mine")
	}
	w.grow("iFiiFi")
	w.expectExpires(5*time.Minute, 0)
	w.expectExpires(2*time.Minute, 2)
	w.expectWhole()
	w.expectExpires(time.Second, 3)
	if points := w.expectWhole(); len(points) != 2 || len(w.store.objects) != 4+len(foreign) {
		t.Errorf("%d points and %d objects are left", len(points), len(w.store.objects))
	}
}

func TestExpireKeepsLastIntactChain(t *testing.T) {
	w := newWorld(t)
	old := w.grow("f")
	w.flip(w.grow("F").ID + dataExt)
	_, err := w.writer.Expire(t.Context(), time.Second, nil)
	expectError(t, err, "older backup chains are kept")
	w.expectRestores(old.Point, "")
	w.grow("f")
	w.expectExpires(time.Second, 2)
	w.expectWhole()
}

func TestRetentionToleratesClockJumps(t *testing.T) {
	const year, keep = 365 * 24, 3 * time.Hour
	for _, c := range []struct {
		hours []int // a chain of one point at each
		old   int
	}{
		{[]int{0, 1, 2, 3, 4, 5}, 2},
		{[]int{0, 1, year}, 0},
		{[]int{0, 1, -year}, 0},
		{[]int{0, -year, 1}, 0},
		{[]int{0, year, 1, year, 2}, 0},
		{[]int{0, 1, year, year + 1, year + 2}, 1},
		{[]int{year, 0, 1, 2, 3, 4}, 2},
		{[]int{0, 24, 48, 72}, 2},
	} {
		var chains []chain
		for i, hour := range c.hours {
			chains = append(chains, chain{newPoint(i+1, 0, endOfCentury.Add(time.Duration(hour)*time.Hour))})
		}
		if got := countOld(chains, keep); got != c.old {
			t.Errorf("of points at the hours %v, %d are old, want %d", c.hours, got, c.old)
		}
	}
}

func TestExpiredBackupsStayRestorableInMirrorThatIgnoresDeletes(t *testing.T) {
	w := newWorld(t)
	replica := make(map[string][]byte)
	w.store.intercept = func(apply func()) error {
		apply()
		maps.Copy(replica, w.store.objects)
		return nil
	}
	w.grow("fiFi")
	w.expectExpires(time.Second, 2)

	w.store = &memoryStore{objects: replica}
	w.restart()
	if points := w.expectWhole(); len(points) != 4 {
		t.Errorf("the copy has %d points, want 4", len(points))
	}
	w.grow("F")
	if points := w.expectWhole(); len(points) != 5 {
		t.Errorf("after a backup into the copy, it has %d points, want 5", len(points))
	}
}

func TestBackupsContinueWhileRetentionWaitsForVerification(t *testing.T) {
	w := newWorld(t)
	w.grow("fF")
	resume := make(chan struct{})
	w.writer.store = watchedStore{w.store, func(name string, object io.Reader) io.Reader {
		if strings.HasSuffix(name, dataExt) {
			<-resume
		}
		return object
	}}

	w.writer.ReadsBack = true
	_, err := w.writer.Expire(t.Context(), time.Second, time.After(0))
	expectError(t, err, ErrUnverified.Error())
	w.grow("i")

	close(resume)
	w.expectExpires(time.Second, 1)
}

func TestRetentionKeepsVerifiedBackupWhenNewestBackupIsCorrupt(t *testing.T) {
	w := newWorld(t)
	verified := w.grow("fF")
	w.writer.startReadBack(t.Context(), chain{w.expectWhole()[1]})
	w.writer.awaitReadBack(nil)
	w.flip(w.grow("F").ID + dataExt)

	_, err := w.writer.Expire(t.Context(), time.Second, nil)

	expectError(t, err, "older backup chains are kept")
	w.expectRestores(verified.Point, "")
}

func TestExpireKeepsOldChainWhenNewerChainsAreCorrupt(t *testing.T) {
	w := newWorld(t)
	old := w.grow("f")
	w.flip(w.grow("F").ID + dataExt)
	w.flip(w.grow("F").ID + dataExt)

	_, err := w.writer.Expire(t.Context(), time.Minute, nil)

	expectError(t, err, "older backup chains are kept")
	w.expectRestores(old.Point, "")
}

func TestRetentionDetectsNewCorruptionInOnlyBackupItWouldKeep(t *testing.T) {
	w := newWorld(t)
	w.flip(w.grow("fF").ID + dataExt) // a damaged chain is no spare
	w.flip(w.serve("if").ID + dataExt)

	_, err := w.writer.Expire(t.Context(), time.Minute, nil)

	expectError(t, err, "older backup chains are kept")
}

func TestRetentionReverifiesLastBackupBeforeEachDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.serve("fFF")
		w.slowDownReads(time.Second)
		unpin, err := Pin(t.Context(), w.store, Point{chain: 1})
		must(t, err)

		for range 2 {
			_, err := w.writer.Expire(t.Context(), time.Second, time.After(0))
			expectError(t, err, ErrUnverified.Error())

			time.Sleep(time.Minute)
			if points, err := w.writer.Expire(t.Context(), time.Second, time.After(0)); points != 1 {
				t.Errorf("after the read, %d points are deleted: %v", points, err)
			}
			unpin()
		}
	})
}

func TestRetentionKeepsBackupWhoseRestoreStartsDuringVerification(t *testing.T) {
	w := newWorld(t)
	w.grow("fF")
	w.onData(func(string) error {
		_, err := putPin(t.Context(), w.store, 1)
		return err
	})

	w.expectExpires(time.Second, 0)
}

// No full backup is forced here. Chains end at their normal limits, as in a backup that runs for years.
func TestExpireBoundsRepositorySizeUnderContinuousBackup(t *testing.T) {
	const keep, chains, maxPoints = time.Minute, 10, 1000
	w := newWorld(t)
	w.keys = state{"ballast": w.noise(1000)}

	var peaks []int // of the objects, while each chain was the newest
	for points := 0; len(peaks) <= chains; points++ {
		if points == maxPoints {
			t.Fatalf("%d points have made only %d chains", points, len(peaks))
		}
		added, err := w.add(AddOptions{})
		must(t, err)
		if added.Full {
			peaks = append(peaks, 0)
		}

		peaks[len(peaks)-1] = max(peaks[len(peaks)-1], len(w.store.objects))
		_, err = w.writer.Expire(t.Context(), keep, nil)
		must(t, err)
	}

	w.expectWhole()
	if young, old := peaks[1], peaks[chains-1]; old > 2*young || len(w.writer.verifyResults) > 2 {
		t.Errorf("the objects beside each chain are %v, with %d verdicts in the end: want no growth", peaks, len(w.writer.verifyResults))
	}
}
