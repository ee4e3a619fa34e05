package harness

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// program is the path of the binary under test. UseProgram sets it before any test runs.
var program string

// Main is the body of a package's TestMain: it builds the binary, runs the tests and exits.
func Main(m interface{ Run() int }) {
	flag.Parse()
	os.Exit(run(m))
}

func run(m interface{ Run() int }) int {
	dir, err := os.MkdirTemp("", "dht-binary-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "directory for the binary:", err)
		return 1
	}
	defer os.RemoveAll(dir)
	if err := UseProgram(os.Getenv("DHTTEST_BINARY"), dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// UseProgram selects the binary under test. If path is empty, it builds one in dir.
func UseProgram(path, dir string) error {
	if program = path; program != "" {
		// The test cache tracks the files that a test looks at, so this makes a new binary invalidate it.
		_, err := os.Stat(program)
		return err
	}
	program = filepath.Join(dir, "dht")
	return build(program, "", "")
}

// Program returns the path of the binary under test, for scripts that run it.
func Program() string { return program }

// Build builds a binary with build tags, for Spec.Program. It is removed with the test.
func Build(t T, tags ...string) string {
	t.Helper()
	to := filepath.Join(Dir(t, "binary"), "dht")
	Must(t, build(to, "", "", tags...))
	return to
}

// BuildCommit builds the binary of an earlier commit, without touching the working tree.
func BuildCommit(t T, commit string) string {
	t.Helper()
	root := requireCommit(t, commit)
	dir := Dir(t, "commit")
	archive := filepath.Join(dir, "source.tar")
	for _, line := range [][]string{{"git", "-C", root, "archive", "-o", archive, commit}, {"tar", "-xf", archive, "-C", dir}} {
		if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(line, " "), err, out)
		}
	}
	to := filepath.Join(dir, "dht")
	Must(t, build(to, dir, ""))
	return to
}

// FileOfCommit returns the only file of an earlier commit with this base name. Its folder may differ between releases.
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

// BuildOverlay is Build with some source files replaced. overlay is the file for -overlay; see "go help build".
func BuildOverlay(t T, overlay string) string {
	t.Helper()
	to := filepath.Join(Dir(t, "binary"), "dht")
	Must(t, build(to, "", overlay))
	return to
}

// build builds the module in dir, or this one if dir is "".
func build(to, dir, overlay string, tags ...string) error {
	if err := trackSources(); err != nil {
		return err
	}
	tags = append(tags, "pebblegozstd") // as in the Makefile
	// Without DWARF the program links faster. Its stack traces are the same.
	args := []string{"build", "-ldflags=-w", "-o", to, "-tags", strings.Join(tags, ","), "-overlay", overlay}
	if os.Getenv("DHTTEST_RACE") != "" {
		args = append(args, "-race")
	}
	cmd := exec.Command("go", append(args, "pipelinedht/cmd/dht")...)
	cmd.Dir = dir
	if os.Getenv("DHTTEST_RACE") == "" {
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as in the Makefile; the race detector needs C
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("build the binary under test: %w\n%s", err, out)
	}
	return nil
}

// trackSources reads every directory of the module, so that any change to the server invalidates the test cache.
// The go command cannot see that dependency, because the tests do not import the server.
func trackSources() error {
	root, err := ModuleRoot()
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && strings.HasPrefix(entry.Name(), ".") && path != root {
			return fs.SkipDir
		}
		return err
	})
}

// ModuleRoot returns the directory of go.mod.
func ModuleRoot() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(out))), nil
}
