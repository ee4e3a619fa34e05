package objstore

import (
	"io/fs"
	"net/http"
	"sync"
	"testing"
	"time"
)

// WithBreakingBucket runs a test in simulated time, with a bucket that has the files. Each download stalls halfway, and
// the object is then unavailable for a while.
func WithBreakingBucket(t *testing.T, files fs.FS, downtime time.Duration, test func(*testing.T, Store)) {
	withS3(t, func(t *testing.T, f *fakeS3) {
		must(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			content, err := fs.ReadFile(files, name)
			f.objects["prod/"+name] = string(content)
			return err
		}))

		var brokenAt sync.Map // by path
		c := f.open()
		c.set(func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
			at, hasBroken := brokenAt.Load(r.URL.Path)
			beginsDownload := r.URL.RawQuery == "" && r.Header.Get("Range") == ""
			switch {
			case hasBroken && time.Since(at.(time.Time)) < downtime:
				loseResponse(w, r, serve)
			case beginsDownload:
				brokenAt.Store(r.URL.Path, time.Now())
				stallHalfway(w, r, serve)
			default:
				pass(w, r, serve)
			}
		})
		test(t, c)
	})
}
