package reload

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Removing a file revokes its content. A transient read error must not.
func TestReloadDistinguishesRemovedFileFromReadError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "file")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(os.WriteFile(path, []byte("first"), 0o600))

		var log strings.Builder
		f, err := Open(slog.New(slog.NewTextHandler(&log, nil)), func(files []File, _ *string) (string, error) {
			if text := string(files[0].Text); text != "" {
				return text, nil
			}
			return "", files[0].WrapError(0, errors.Join(files[0].Err, errors.New("nothing is there")))
		}, path)
		must(err)

		expect := func(what, want, wantErr string) {
			t.Helper()
			time.Sleep(2 * time.Second) // simulated
			got, err := f.Current(), f.Err()
			if got != want || (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
				t.Errorf("%s: got %q, %v, want %q, %q", what, got, err, want, wantErr)
			}
		}

		must(os.Remove(path))
		must(os.Symlink(path, path)) // reading fails with ELOOP
		expect("it cannot be read now", "first", "too many")

		must(os.Remove(path))
		expect("it is gone", "", "nothing is there")

		must(os.WriteFile(path, []byte("second"), 0o600))
		expect("it is there again", "second", "")
		if _, after, found := strings.Cut(log.String(), "nothing is there"); !found || !strings.Contains(after, "the changed file is valid again") {
			t.Errorf("the log does not report the recovery:\n%s", log.String())
		}
	})
}
