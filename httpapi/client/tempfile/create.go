//go:build !windows

package tempfile

import (
	"errors"
	"os"
)

// Create creates a file that vanishes when it is closed, however the process ends. An empty dir means os.TempDir.
func Create(dir, namePrefix string) (*os.File, error) {
	file, err := os.CreateTemp(dir, namePrefix)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
