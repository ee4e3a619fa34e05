package harness

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Releases returns the commits that a cluster can be upgraded from: the newest release of each feature level, from 1 on.
func Releases(t T) (commits []string) {
	t.Helper()
	text, err := os.ReadFile(Path(t, "tests/testdata/releases.txt"))
	Must(t, err)
	for line := range strings.Lines(string(text)) {
		commits = append(commits, strings.Fields(line)[0])
	}
	return commits
}

// BuildCommit returns the binary of an earlier commit. It does not touch the working tree.
func BuildCommit(t T, commit string) string {
	t.Helper()
	source := SourceOfCommit(t, commit)

	// The source directory differs in each run, so the build cache only works with -trimpath.
	return buildOnce(t, url.PathEscape(commit), func(to string) error { return build(to, source, "-trimpath") })
}

// SourceOfCommit returns a directory with the files of an earlier commit. All tests share it.
func SourceOfCommit(t T, commit string) string {
	t.Helper()
	root := requireCommit(t, commit)
	return buildOnce(t, url.PathEscape(commit)+"-source", func(source string) error {
		archive := source + ".tar"
		for _, line := range [][]string{
			{"git", "-C", root, "archive", "-o", archive, commit},
			{"mkdir", source},
			{"tar", "-xf", archive, "-C", source},
		} {
			if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w\n%s", strings.Join(line, " "), err, out)
			}
		}
		return nil
	})
}

// FileOfCommit returns the contents of a file in an earlier commit. It finds the file by its base name, which must be
// unique, because files move between releases.
func FileOfCommit(t T, commit, name string) string {
	t.Helper()
	root := requireCommit(t, commit)
	listing, err := exec.Command("git", "-C", root, "ls-tree", "-r", "--name-only", commit).Output()
	Must(t, err)
	paths := slices.DeleteFunc(strings.Split(string(listing), "\n"), func(path string) bool {
		return filepath.Base(path) != name
	})
	if len(paths) != 1 {
		t.Fatalf("files named %s in %s: got %q, want one", name, commit, paths)
	}

	path := paths[0]
	out, err := exec.Command("git", "-C", root, "show", commit+":"+path).CombinedOutput()
	if err != nil {
		t.Fatalf("git show %s:%s: %v\n%s", commit, path, err, out)
	}
	return string(out)
}

// requireCommit fails the test if the clone lacks the commit. It returns the module root.
func requireCommit(t T, commit string) string {
	t.Helper()
	root, err := ModuleRoot()
	Must(t, err)
	if out, err := exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		t.Fatalf("this clone lacks the commit of a release: git fetch --depth=1 origin %s\n%s", commit, out)
	}
	return root
}
