package tempfile

import (
	"crypto/rand"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// Create creates a temporary file that vanishes when it is closed, however the process ends. Windows does
// not remove a file that is open, but has a flag for this.
func Create(namePrefix string) (*os.File, error) {
	name := filepath.Join(os.TempDir(), namePrefix+rand.Text())
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0o600)
}
