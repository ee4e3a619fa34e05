package tempfile

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// Create creates a file that vanishes when it is closed, however the process ends. An empty dir means os.TempDir.
// Windows does not remove a file that is open, but has a flag for this.
func Create(dir, namePrefix string) (*os.File, error) {
	name := filepath.Join(cmp.Or(dir, os.TempDir()), namePrefix+rand.Text())
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0o600)
}
