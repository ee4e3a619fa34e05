package repository

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/tests/soak"
)

func TestEachPointRestoresStateAtBackupTime(t *testing.T) {
	w := newWorld(t)
	w.random = rand.New(rand.NewPCG(soak.Seed(t), 0))
	w.isUnreliable, w.cut.Partitions = true, 8
	w.keys["ballast"] = w.noise(30_000)
	const oldKeys = 40 // of the full backup: a partition that comes whole has no line for their deletes
	for i := range oldKeys {
		w.keys[fmt.Sprint("old/", i)] = ""
	}
	for range soak.Size(12, 300) {
		delete(w.keys, fmt.Sprint("old/", w.random.IntN(oldKeys)))
		for range w.random.IntN(20) {
			// These sort differently as JSON.
			key := fmt.Sprint([]string{"a/", `a/"`, "a/#", "\xff", "\n"}[w.random.IntN(5)], w.random.IntN(6))
			values := []string{"", `x","op":"delete"}`, w.noise(10), strings.Repeat("long ", w.random.IntN(runBlockBytes/2))}
			w.keys[key] = values[w.random.IntN(len(values))]
			if w.random.IntN(3) == 0 {
				delete(w.keys, key)
			}
		}
		added, err := w.add(AddOptions{})
		must(t, err)
		w.expectRestores(added.Point, "a/")
	}
	w.expectWhole()
}

// The objects are gone after Open, so only a Reader that has copied the prefix can go on.
func TestRestoreOfPrefixDownloadsBackupOnlyOnce(t *testing.T) {
	w := newWorld(t)
	w.keys["ballast"] = w.noise(30_000)
	w.keys["a/kept"], w.keys["a/deleted"] = "1", "2"
	full := w.grow("f")
	delete(w.keys, "a/deleted")
	w.keys["a/added"] = "3"
	for _, p := range []Point{full.Point, w.grow("i").Point} {
		store := w.clone(t).store
		r, err := Open(t.Context(), store, p, OpenOptions{Prefix: "a/"})
		must(t, err)
		clear(store.objects)
		w.expectRecords(r, p, "a/")
		w.expectRecords(r, p, "a/")
		must(t, r.Close())
	}
}

func TestRestoreOfLargePrefixStaysWithinTemporarySpaceLimit(t *testing.T) {
	const copyLimit = 20_000
	w := newWorld(t)
	for i := range 20 {
		w.keys[fmt.Sprint("a/", i)] = w.noise(copyLimit / 4)
	}
	full := w.grow("f")
	delete(w.keys, "a/0")
	for _, p := range []Point{full.Point, w.grow("i").Point} {
		r, err := open(t.Context(), w.store, p, OpenOptions{Prefix: "a/"}, copyLimit)
		must(t, err)
		if r.runs != nil && r.runs.out.size > copyLimit {
			t.Errorf("%s takes %d bytes of temporary space, want at most %d", p.ID, r.runs.out.size, copyLimit)
		}
		w.expectRecords(r, p, "a/")
		must(t, r.Close())
	}
}

// A merge that held the current line of each increment would need the length of the chain times the largest value.
func TestMergeHoldsOneValueAtATime(t *testing.T) {
	const increments, valueBytes = 8, 1 << 19
	w := newWorld(t)
	w.keys["ballast"] = w.noise(30_000)
	first := w.grow("f")
	var last Added
	for i := range increments {
		w.keys["hot"] = strings.Repeat(fmt.Sprint(i), valueBytes)
		last = w.grow("i")
	}
	allocated := func(p Point) int {
		r, err := Open(t.Context(), w.store, p, OpenOptions{})
		must(t, err)
		defer r.Close()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		must(t, r.Records(func([]byte, *backupfile.Marker) error { return nil }))
		runtime.ReadMemStats(&after)
		return int(after.TotalAlloc - before.TotalAlloc)
	}
	if extra := allocated(last.Point) - allocated(first.Point); extra > increments*valueBytes*3/4 {
		t.Errorf("%d versions of %d bytes take %d bytes", increments, valueBytes, extra)
	}
}

func TestIncrementalBackupFileCannotBeRestoredOnItsOwn(t *testing.T) {
	w := newWorld(t)
	_, err := backupfile.OpenFile(bytes.NewReader(w.store.objects[w.grow("f").ID+dataExt]))
	must(t, err)
	_, err = backupfile.OpenFile(bytes.NewReader(w.store.objects[w.grow("i").ID+dataExt]))
	expectError(t, err, "restore from the repository")
}

func TestOpenSuggestsTMPDIRWhenTemporaryFileFails(t *testing.T) {
	w := newWorld(t)
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	w.keys["a/1"] = "1"
	full := w.grow("f")
	w.expectRestores(full.Point, "")
	w.expectRestores(full.Point, "a/")
	_, err := Open(t.Context(), w.store, w.grow("i").Point, OpenOptions{})
	expectError(t, err, "set TMPDIR")
}

func TestEveryBackupCanBeSelectedByTimeAfterClockStepsBack(t *testing.T) {
	w := newWorld(t)
	first, second := w.grow("f"), w.grow("i")
	w.cut.Time = w.cut.Time.Add(-90 * time.Second)
	third := w.grow("i")
	if !third.Previous.Equal(second.Time) {
		t.Errorf("the point before the third is of %v, want %v", third.Previous, second.Time)
	}
	points := w.expectWhole()
	for at, want := range map[time.Time]Added{{}: third, first.Time: first, third.Time.Add(-1): first, third.Time: third, second.Time: second} {
		if got, err := Find(points, at); got.ID != want.ID {
			t.Errorf("at %v: got %s, %v, want %s", at, got.ID, err, want.ID)
		}
	}
	_, err := Find(points, first.Time.Add(-1))
	expectError(t, err, "the earliest is from 2026-12-26T14:01:00.000Z")
}

// Release 0.9.0 wrote testdata/format-1 from a real node. Its empty files simulate the leftovers of a killed run. Never
// regenerate it, because users have repositories in this format.
func TestRepositoryWrittenByOlderReleaseCanBeRestored(t *testing.T) {
	store, err := objstore.Open("testdata/format-1", objstore.Options{})
	must(t, err)
	defer store.Close()
	points, damage, err := Check(t.Context(), store, nil)
	if err != nil || damage != nil {
		t.Fatal(err, damage)
	}
	var got strings.Builder
	for _, p := range points {
		m, err := readManifest(t.Context(), store, p)
		must(t, err)
		encoded, _ := m.encode()
		stored, err := readObject(t.Context(), store, p.ID+manifestExt, maxManifestBytes)
		if string(encoded) != string(stored) {
			t.Errorf("the manifest %s is now written as %s, %v", stored, encoded, err)
		}

		fmt.Fprintln(&got, p.ID)
		r, err := Open(t.Context(), store, p, OpenOptions{Prefix: "k"})
		must(t, err)
		must(t, r.Records(func(line []byte, snapshot *backupfile.Marker) error {
			_, err := fmt.Fprintf(&got, "  %s %s\n", snapshot.Time.Format(time.TimeOnly), strings.TrimSpace(string(line)))
			return err
		}))
		must(t, r.Close())
	}
	want, err := os.ReadFile("testdata/format-1.txt")
	if got.String() != string(want) {
		t.Errorf("got\n%s\nwant\n%s%v", &got, want, err)
	}
}
