package excerpt

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// minSecretBytes is the length of the shortest cluster secret. Tokens and private keys are longer.
const minSecretBytes = 16

// UnlessSecret returns text, or a placeholder if text is long enough to be a secret. It is for invalid input in a place
// where users paste a secret by mistake.
func UnlessSecret(text string) string {
	if len(text) < minSecretBytes {
		return text
	}
	return "[hidden, because it may be a secret]"
}

// HideSecretPath returns the error of opening a file with credentials, without the path if that could be the credential
// itself, as in DHT_TOKEN_FILE=$TOKEN. A path below an existing directory is no secret.
func HideSecretPath(err error) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || len(failed.Path) < minSecretBytes {
		return err
	}

	// "." and "/" prove nothing, because base64 may begin with a slash.
	for dir := filepath.Dir(failed.Path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, statErr := os.Stat(dir); statErr == nil {
			return err
		}
	}
	return &fs.PathError{Op: failed.Op, Path: "[hidden, because it may be a secret instead of a path]", Err: failed.Err}
}
