package embedded_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/embedded"
)

// countOpenFiles returns 0, so that expectNoLeak checks only goroutines. Windows counts files together with the handles
// of threads, which Go keeps.
func countOpenFiles(*testing.T) int { return 0 }

func TestStartRejectsDataDirWithoutCreatingIt(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if n, err := embedded.Start(t.Context(), embedded.Config{DataDir: dir}); n != nil || err == nil || !strings.Contains(err.Error(), "on Windows") {
		t.Errorf("got %v, want an error that names Windows", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s: got %v, want no such directory", dir, err)
	}
}
