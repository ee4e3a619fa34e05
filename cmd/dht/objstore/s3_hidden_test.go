package objstore

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

// hideFoldersBehindObjects lists as MinIO does: a folder seems empty if an object has its name.
func (f *fakeS3) hideFoldersBehindObjects(w http.ResponseWriter, r *http.Request, serve serveFunc) {
	f.mu.Lock()
	_, isHidden := f.objects[strings.TrimSuffix(r.URL.Query().Get("prefix"), "/")]
	f.mu.Unlock()

	if isHidden {
		io.WriteString(w, "<ListBucketResult></ListBucketResult>")
		return
	}
	pass(w, r, serve)
}

func TestLockFailsOnlyIfAnObjectHidesTheStore(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		f.objects["prod"] = "a backup file"
		c := f.open()

		w, err := c.Lock(t.Context())
		must(t, err)
		must(t, w.Unlock())

		c.set(f.hideFoldersBehindObjects)
		if _, err := c.Lock(t.Context()); err == nil || !strings.Contains(err.Error(), "move that object") {
			t.Errorf("got %v, want advice to move the object", err)
		}
		if len(f.objects) != 1 {
			t.Errorf("the bucket has %q, want only the object that it had", f.objects)
		}
	})
}

func TestLockSucceedsInRepositoryCopiedFromDirectory(t *testing.T) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		f.objects["prod/"+lockName] = ""
		c := f.open()
		c.set(f.hideFoldersBehindObjects)

		w, err := c.Lock(t.Context())
		must(t, err)
		must(t, w.Unlock())
	})
}
