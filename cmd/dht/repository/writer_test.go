package repository

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/client"
)

// atEachStep runs a backup that adds an increment, expires a chain, and adds a full point. fault gets the requests from
// the first on, in another run from the second on, and so forth. after gets the points that must have survived.
func atEachStep(t *testing.T, fault func(isFirst bool, apply func()) error, after func(w *world, kept []Point)) {
	start := newWorld(t)
	full := start.grow("fF").Point

	for step, isReached := 0, true; isReached; step++ {
		isReached = false
		t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
			w, requests := start.clone(t), 0
			w.store.intercept = func(apply func()) error {
				requests++
				isReached = requests > step
				if isReached {
					return fault(requests == step+1, apply)
				}
				apply()
				return nil
			}

			hasWarned := false
			w.writer.Warn = func(error) { hasWarned = true }

			kept := []Point{full}
			added, err := w.add(AddOptions{})
			if err == nil {
				kept = append(kept, added.Point)
				_, err = w.writer.Expire(t.Context(), time.Second, nil)
			}
			if err == nil {
				_, err = w.add(AddOptions{Full: true})
			}
			if isReached != (err != nil || hasWarned) {
				t.Fatalf("after %d requests the backup ends with %v", requests, err)
			}

			w.store.intercept = nil
			after(w, kept)
		})
	}
}

// expectRecovers expects a whole repository, to which the next backup adds an increment and leaves no garbage.
func expectRecovers(w *world, kept []Point) {
	points := w.expectWhole()
	for _, p := range kept {
		if !slices.ContainsFunc(points, func(listed Point) bool { return listed.ID == p.ID }) {
			w.t.Errorf("%s is gone", p.ID)
		}
	}
	w.expectRestores(w.grow("i").Point, "")
	maps.DeleteFunc(w.store.objects, func(name string, _ []byte) bool { return strings.HasSuffix(name, verifiedExt) })
	if len(w.store.objects) != 2*(len(points)+1) {
		w.t.Errorf("%d points have %d objects", len(points)+1, len(w.store.objects))
	}
}

func TestBackupRecoversFromKillAtEachStep(t *testing.T) {
	atEachStep(t, func(bool, func()) error { return errors.New("killed") }, func(w *world, kept []Point) {
		w.restart()
		expectRecovers(w, kept)
	})
}

func TestBackupRecoversFromLostResponseAtEachStep(t *testing.T) {
	atEachStep(t, func(isFirst bool, apply func()) error {
		apply()
		if isFirst {
			return context.DeadlineExceeded
		}
		return nil
	}, expectRecovers)
}

func TestDelayedRequestFromFormerLockHolderCorruptsNoBackup(t *testing.T) {
	var late []func()
	atEachStep(t, func(isFirst bool, apply func()) error {
		if isFirst {
			late = append(late, apply)
		}
		return objstore.ErrLockLost
	}, func(w *world, kept []Point) {
		w.restart()
		kept = append(kept, w.grow("i").Point)
		for _, apply := range late {
			apply()
		}
		late = nil
		added, err := w.add(AddOptions{})
		must(w.t, err)
		for _, p := range append(kept, added.Point) {
			w.expectRestores(p, "")
		}
		points, err := List(w.t.Context(), w.store)
		if err != nil || points[len(points)-1].ID != added.ID {
			w.t.Errorf("%s is not the last of %v, %v", added.ID, points, err)
		}
	})
}

// fullDisk takes only empty objects.
type fullDisk struct{ objstore.Writer }

func (d fullDisk) Put(ctx context.Context, name string, content io.Reader) error {
	if n, _ := content.Read(make([]byte, 1)); n > 0 {
		return syscall.ENOSPC
	}
	return d.Writer.Put(ctx, name, content)
}

func TestFailedBackupLeavesNoPartialData(t *testing.T) {
	w := newWorld(t)
	w.grow("f")
	expect := func(got, want error) {
		t.Helper()
		if !errors.Is(got, want) || len(w.store.objects) != 3 {
			t.Errorf("got %v and %d objects, want %v and 3", got, len(w.store.objects), want)
		}
	}
	w.writer.lock = fullDisk{w.store}
	_, err := w.add(AddOptions{})
	expect(err, syscall.ENOSPC)

	w.writer.lock = w.store
	w.onRead = func(c *modelCut) error {
		fmt.Fprint(c.out, "half a backup")
		return client.ErrViewLost
	}
	_, err = w.add(AddOptions{Full: true})
	expect(err, client.ErrViewLost)

	w.onRead = nil
	expectRecovers(w, nil)
}

func TestFullBackupIsTakenWhenIncrementalChainCannotBeExtended(t *testing.T) {
	w := newWorld(t)
	w.grow("fi")
	w.keys["as large as the rest"] = w.noise(3000)
	w.grow("ifi")
	w.cut.Time = w.cut.Time.Add(maxChainAge)
	w.grow("fi")
	w.cut.WhyFull = "the position is void"
	if got := w.grow("f").WhyFull; got != w.cut.WhyFull {
		t.Errorf("the point is full because %q", got)
	}

	long := make(chain, 1+maxIncrements)
	long[0].sizes = map[string]int64{dataExt: 1}
	if !long.needsNewFullBackup(long[0].Time) || long[:maxIncrements].needsNewFullBackup(long[0].Time) {
		t.Errorf("a chain does not end at %d increments", maxIncrements)
	}
}

func TestRepositoryBelongsToOneClusterAndPrefix(t *testing.T) {
	w := newWorld(t)
	w.flip(w.grow("fi").ID + manifestExt) // the one before it tells, too
	_, err := w.add(AddOptions{Prefix: "users/", Full: true})
	expectError(t, err, `holds all keys, but this backup covers the keys with the prefix "users/"`)
	w.cut.Cluster = "two"
	_, err = w.add(AddOptions{})
	expectError(t, err, "add --full")
	w.cut.Left = true
	_, err = w.add(AddOptions{Full: true})
	expectError(t, err, "has left its cluster")

	w.cut.Left = false
	w.grow("FF")
	w.expectExpires(time.Second, 1) // and not the two points of the first cluster
}
