//go:build unix

package tempfile

import (
	"errors"
	"os"
)

// Create creates a temporary file that vanishes when it is closed, however the process ends.
func Create(namePrefix string) (*os.File, error) {
	file, err := os.CreateTemp("", namePrefix)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
