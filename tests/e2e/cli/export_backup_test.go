//go:build e2e

package cli_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

func TestExportFromBackupOfEachReleaseEqualsItsRestore(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(harness.Path(t, "tests/testdata"), "*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Fatalf("got the archives %q, %v", archives, err)
	}

	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			t.Parallel()
			for _, backup := range storedBackups(t, harness.Unpack(t, archive)) {
				n := harness.Start(t, "restored", "--partitions", "4")
				harness.RunCLI(t, n, harness.ExitOK, append([]string{"restore"}, backup...)...)
				want := slices.Sorted(strings.Lines(harness.RunCLI(t, n, harness.ExitOK, "export").Stdout))
				n.Kill()

				exported := harness.Exec(t, "", append([]string{"export", "--from"}, backup...)...)
				got := slices.Sorted(strings.Lines(exported.Stdout))
				if exported.Exit != harness.ExitOK || len(got) == 0 || !slices.Equal(got, want) {
					t.Errorf("export --from %q: got status %d, %q and %d lines, want the %d lines of its restore",
						backup, exported.Exit, exported.Stderr, len(got), len(want))
				}
			}
		})
	}
}

// storedBackups returns the arguments that select the backup file and each restore point that a release has stored in dir.
// Early releases have stored fewer of them, or none.
func storedBackups(t *testing.T, dir string) (backups [][]string) {
	for _, name := range []string{"alone.zst", "repository", "in-pieces"} {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		if err != nil {
			continue
		}
		if !info.IsDir() {
			backups = append(backups, []string{path})
			continue
		}

		var list struct{ Points []struct{ Time string } }
		must(t, json.Unmarshal([]byte(harness.Exec(t, "", "restore", path, "--list", "-o", "json").Stdout), &list))
		for _, point := range list.Points {
			backups = append(backups, []string{path, "--at", point.Time})
		}
	}
	return backups
}
