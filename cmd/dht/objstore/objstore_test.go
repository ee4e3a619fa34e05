package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

func must(t *testing.T, err error) {
	t.Helper()
	expectError(t, err, nil)
}

func expectError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func lock(t *testing.T, s Store) Writer {
	t.Helper()
	w, err := s.Lock(t.Context())
	must(t, err)
	t.Cleanup(func() { w.Unlock() })
	return w
}

// content returns text in which no part repeats.
func content(size int) string {
	var text []byte
	for len(text) < size {
		text = fmt.Append(text, len(text), " ")
	}
	return string(text[:size])
}

func put(t *testing.T, w Writer, name string, size int) error {
	return w.Put(t.Context(), name, strings.NewReader(content(size)))
}

// expectObjects checks the listing, and the content of each object.
func expectObjects(t *testing.T, s Store, prefix string, want ...Object) {
	t.Helper()
	got, err := s.List(t.Context(), prefix)
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("list %q: got %v, %v, want %v", prefix, got, err, want)
	}
	for _, object := range want {
		r, err := s.Get(t.Context(), object.Name)
		must(t, err)
		data, err := io.ReadAll(r)
		must(t, errors.Join(err, r.Close()))
		if string(data) != content(int(object.Size)) {
			t.Fatalf("%s has %q", object.Name, data)
		}
	}
}

// checkContract checks what Store and Writer promise, on an empty store.
func checkContract(t *testing.T, s Store) {
	ctx, w := t.Context(), lock(t, s)
	objects := []Object{{"a-b", 0}, {"a/b/c", testPartSize - 1}, {"a/d", testPartSize}, {"ab", 6*testPartSize + 1}, {"z", 1}}
	must(t, put(t, w, "z", 5))
	for _, object := range objects {
		must(t, put(t, w, object.Name, int(object.Size)))
	}
	for _, size := range []int{3, 2*testPartSize + 3} {
		broken := io.MultiReader(strings.NewReader(content(size)), iotest.ErrReader(io.ErrUnexpectedEOF))
		expectError(t, w.Put(ctx, "z", broken), io.ErrUnexpectedEOF)
	}
	for _, name := range []string{"", ".", "../x", "/x", "a/../z", "a//d", lockName, `..\x`} {
		_, err := s.Get(ctx, name)
		if err == nil || put(t, w, name, 1) == nil || w.Delete(ctx, name) == nil {
			t.Errorf("the name %q was accepted", name)
		}
	}
	expectObjects(t, s, "", objects...)
	expectObjects(t, s, "a/b/", objects[1])

	must(t, w.Delete(ctx, "a/b/c"))
	must(t, w.Delete(ctx, "a/b/c"))
	_, err := s.Get(ctx, "a/b/c")
	expectError(t, err, fs.ErrNotExist)
	expectObjects(t, s, "a/", objects[2])

	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_, err = s.List(cancelled, "")
	expectError(t, err, context.Canceled)
}

// checkSingleWriter checks that a second writer is refused until the first has unlocked.
func checkSingleWriter(t *testing.T, s Store) {
	w := lock(t, s)
	_, err := s.Lock(t.Context())
	expectError(t, err, ErrLocked)
	must(t, put(t, w, "a", 1))
	must(t, w.Unlock())
	expectError(t, put(t, w, "a", 1), ErrLockLost)
	lock(t, s)
}

func TestUnsupportedURLIsNotOpenedAsDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, location := range []string{"gs://bucket/", "S3://bucket/prod"} {
		if _, err := Open(location, Options{Create: true}); err == nil || !IsLocation(location) {
			t.Errorf("%s was taken for a local path", location)
		}
	}
}
