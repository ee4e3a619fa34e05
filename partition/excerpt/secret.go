package excerpt

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

// minSecretBytes is the length of the shortest cluster secret. Tokens and private keys are longer.
const minSecretBytes = 16

// ordinaryPath matches a path without capitals, or one that ends as files with credentials do. A slash alone proves
// nothing, because base64 has slashes, and neither does a dot, which may separate the words of a passphrase.
var ordinaryPath = regexp.MustCompile(`^([a-z0-9._~-]*/)+[a-z0-9._-]*$|^\S*(\.(crt|key|pem|txt)|tokens?|[/\\]secret)$`)

func mayBeSecret(text string) bool {
	return len(text) >= minSecretBytes && !ordinaryPath.MatchString(text)
}

// UnlessSecret returns text, or a placeholder if text may be a secret. It is for invalid input in a place where users
// paste a secret by mistake.
func UnlessSecret(text string) string {
	if !mayBeSecret(text) {
		return text
	}
	return "[hidden, because it may be a secret]"
}

// HideSecretPath returns the error of opening a file with credentials, without the path if that could be the credential
// itself, as in DHT_TOKEN_FILE=$TOKEN. A path below an existing directory is no secret.
func HideSecretPath(err error) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || !mayBeSecret(failed.Path) {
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
