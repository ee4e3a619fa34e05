package harness

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// ModuleRoot returns the directory of go.mod.
func ModuleRoot() (string, error) { return moduleRoot() }

var moduleRoot = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(out))), nil
})

// Path returns the absolute path of a file of the repository.
func Path(t T, name string) string {
	t.Helper()
	root, err := ModuleRoot()
	Must(t, err)
	return filepath.Join(root, name)
}

// RepositoryFiles returns the paths of all files in the repository, except those in .git, bin and dist.
func RepositoryFiles(t T) []string {
	t.Helper()
	var names []string
	Must(t, fs.WalkDir(os.DirFS(Path(t, ".")), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "dist"}, name):
			return fs.SkipDir
		case entry.Type().IsRegular():
			names = append(names, name)
		}
		return nil
	}))
	return names
}

// MatchIn returns the first submatch of a pattern in a file of the repository.
func MatchIn(t T, file, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(Path(t, file))
	Must(t, err)
	found := regexp.MustCompile(pattern).FindSubmatch(text)
	if found == nil {
		t.Fatalf("%s has no match for %s any more: change this test with it", file, pattern)
	}
	return string(found[1])
}
