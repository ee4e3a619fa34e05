package harness

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// Dir returns a new directory for this test. It is removed with the test, unless the test failed or
// DHTTEST_KEEP is set: then it stays, and its path is printed.
func Dir(t T, purpose string) string {
	t.Helper()
	keep := os.Getenv("DHTTEST_KEEP")
	dir, err := os.MkdirTemp(keep, strings.ReplaceAll(t.Name(), "/", "_")+"-"+purpose+"-")
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	if err != nil {
		t.Fatalf("directory for %s: %v", purpose, err)
	}

	t.Cleanup(func() {
		if t.Failed() || keep != "" {
			t.Logf("%s kept in %s", purpose, dir)
			return
		}
		os.RemoveAll(dir)
	})
	return dir
}

// Unpack extracts a tar.gz into a new Dir, and returns its path.
func Unpack(t T, archive string) string {
	t.Helper()
	file, err := os.Open(archive)
	Must(t, err)
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	Must(t, err)

	dir := Dir(t, "unpacked")
	for r := tar.NewReader(unzipped); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		Must(t, err)

		name := filepath.Join(dir, h.Name)
		if h.FileInfo().IsDir() {
			Must(t, os.MkdirAll(name, 0o700))
			continue
		}
		content, err := io.ReadAll(r)
		Must(t, err)
		Must(t, os.WriteFile(name, content, 0o600))
	}
}
