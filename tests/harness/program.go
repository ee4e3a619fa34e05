package harness

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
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
