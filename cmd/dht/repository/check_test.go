package repository

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"pipelinedht/cmd/dht/objstore"
)

func TestCorruptObjectsAreReportedAndNeverRestored(t *testing.T) {
	whole := newWorld(t)
	whole.grow("fFii")
	harms := map[string]func(w *world, name string){
		"flipped": (*world).flip,
		"truncated": func(w *world, name string) {
			w.store.objects[name] = w.store.objects[name][:len(w.store.objects[name])-1]
		},
		"deleted": func(w *world, name string) { delete(w.store.objects, name) },
	}

	for name := range whole.store.objects {
		for how, harm := range harms {
			t.Run(name+" "+how, func(t *testing.T) {
				w := whole.clone(t)
				harm(w, name)
				victim, _, _ := parseName(name)

				points, damage := w.check()
				if len(points) != 4 || len(damage) != 1 {
					t.Fatalf("got %d points and %v", len(points), damage)
				}
				expectError(t, damage[0], name)

				for _, p := range points {
					if p.chain != victim.chain || p.index < victim.index {
						must(t, p.Err)
						w.expectRestores(p, "")
						continue
					}
					expectError(t, p.Err, name)
					_, err := Open(t.Context(), w.store, p, OpenOptions{})
					expectError(t, err, name)
				}

				if how == "flipped" { // a listing cannot show that, so the chain ends by its age
					w.cut.Time = w.cut.Time.Add(maxChainAge)
				}
				added, err := w.add(AddOptions{})
				must(t, err)
				w.expectRestores(added.Point, "")
				if len(w.store.objects) < len(whole.store.objects)+1 {
					t.Error("the next backup has taken what is left of the point for garbage")
				}
			})
		}
	}
}

func TestCheckReportsBackupMissingFromIncrementalChain(t *testing.T) {
	w := newWorld(t)
	lost := w.grow("fi")
	w.grow("i")
	delete(w.store.objects, lost.ID+dataExt)
	delete(w.store.objects, lost.ID+manifestExt)
	_, damage := w.check()
	expectError(t, errors.Join(damage...), lost.ID)
	if why := w.grow("f").WhyFull; why != "chain-000001/0001-* is missing" {
		t.Errorf("the next point is full because %q", why)
	}
}

func TestObjectFromAnotherPointIsReportedAsCorrupt(t *testing.T) {
	whole := newWorld(t)
	a, b := whole.grow("fi"), whole.grow("i")
	for _, ext := range []string{dataExt, manifestExt} {
		w := whole.clone(t)
		w.store.objects[b.ID+ext] = w.store.objects[a.ID+ext]
		_, damage := w.check()
		expectError(t, errors.Join(damage...), b.ID+ext)
	}
}

// watchedStore passes each opened object through a function.
type watchedStore struct {
	objstore.Store
	onGet func(name string, object io.Reader) io.Reader
}

func (s watchedStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	object, err := s.Store.Get(ctx, name)
	return io.NopCloser(s.onGet(name, object)), err
}

// These manifests have the right checksum.
func TestManifestWithInvalidFieldsIsRejected(t *testing.T) {
	whole := newWorld(t)
	other, p := whole.grow("f"), whole.grow("Fi").Point
	for _, edit := range []func(*manifest){
		func(m *manifest) { m.ID = "../outside" },
		func(m *manifest) { m.Parent = "../outside" },
		func(m *manifest) { m.Parent = "/" + m.Parent },
		func(m *manifest) { m.Parent = m.ID },
		func(m *manifest) { m.Parent = other.ID },
		func(m *manifest) { m.Parent = "" },
		func(m *manifest) { m.Cluster = "another" },
		func(m *manifest) { m.Partitions = 1 << 30 },
		func(m *manifest) { m.Data.Size = -1 },
		func(m *manifest) { m.Format = piecesFormat + 1 },
	} {
		w := whole.clone(t)
		m, err := readManifest(t.Context(), w.store, p)
		must(t, err)
		edit(m)
		w.store.objects[p.ID+manifestExt], _ = m.encode()

		store := watchedStore{w.store, func(name string, object io.Reader) io.Reader {
			if whole.store.objects[name] == nil {
				t.Errorf("%+v leads to %q", m, name)
			}
			return object
		}}

		_, err = Open(t.Context(), store, p, OpenOptions{})
		expectError(t, err, p.ID)
		_, damage, err := Check(t.Context(), store, nil)
		expectError(t, errors.Join(append(damage, err)...), p.ID)
	}
}

func TestStoreErrorIsNotReportedAsCorruption(t *testing.T) {
	w := newWorld(t)
	w.keys["too large to prefetch"] = w.noise(maxPrefetchBytes)
	w.grow("f")
	store := watchedStore{w.store, func(name string, object io.Reader) io.Reader {
		if strings.HasSuffix(name, manifestExt) {
			return object
		}
		return io.MultiReader(io.LimitReader(object, 100), iotest.ErrReader(io.ErrUnexpectedEOF))
	}}
	if _, damage, err := Check(t.Context(), store, nil); damage != nil || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, %v", damage, err)
	}
}

// staleStore lists what there was at first, once.
type staleStore struct {
	objstore.Store
	listing []objstore.Object
}

func (s *staleStore) List(ctx context.Context, prefix string) ([]objstore.Object, error) {
	listing := s.listing
	if listing == nil {
		return s.Store.List(ctx, prefix)
	}
	s.listing = nil
	return listing, nil
}

func TestCheckFindsNoCorruptionDuringConcurrentWrites(t *testing.T) {
	w := newWorld(t)
	last := w.grow("fiF")
	beforeExpiry, _ := w.store.List(t.Context(), "")
	duringCommit := slices.DeleteFunc(slices.Clone(beforeExpiry), func(o objstore.Object) bool { return o.Name == last.ID+manifestExt })
	w.expectExpires(time.Second, 2)
	for _, listing := range [][]objstore.Object{beforeExpiry, duringCommit} {
		points, damage, err := Check(t.Context(), &staleStore{w.store, listing}, nil)
		if len(points) != 1 || damage != nil || err != nil {
			t.Errorf("got %v, %v, %v", points, damage, err)
		}
	}
	points, err := List(t.Context(), &staleStore{w.store, duringCommit})
	must(t, errors.Join(err, points[len(points)-1].Err))
}
