package harness

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// UseProgram sets these before any test runs.
var (
	program  string // the path of the binary under test
	buildDir string // output directory for all builds
)

// Main is the body of a package's TestMain: it builds the binary, runs the tests and exits.
func Main(m interface{ Run() int }) {
	flag.Parse()
	ClearEnvironment()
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

// UseProgram selects the binary under test. If path is empty, it builds one. All builds go into dir.
func UseProgram(path, dir string) error {
	program, buildDir = path, dir
	if program != "" {
		// go test tracks the files that a test accesses, so this Stat makes a new binary invalidate cached results.
		_, err := os.Stat(program)
		return err
	}
	program = filepath.Join(dir, "dht")
	return build(program, "")
}

// Program returns the path of the binary under test, for scripts that run it.
func Program() string { return program }

// Build returns a binary with build tags, for Spec.Program.
func Build(t T, tags ...string) string {
	t.Helper()
	list := strings.Join(tags, ",")
	return buildOnce(t, list, func(to string) error { return build(to, "", "-tags="+list) })
}

// builds maps the name of a binary to a func() error that builds it at the first call.
var builds sync.Map

// buildOnce returns the path of a named binary, which all tests of the process share.
func buildOnce(t T, name string, create func(to string) error) string {
	t.Helper()
	to := filepath.Join(buildDir, "dht-"+name)
	once, _ := builds.LoadOrStore(name, sync.OnceValue(func() error { return create(to) }))
	Must(t, once.(func() error)())
	return to
}

// build builds cmd/dht from the module in dir, or from the current module if dir is "". As in a release, cgo is off
// unless DHTTEST_RACE is set.
func build(to, dir string, flags ...string) error {
	if err := trackSources(); err != nil {
		return err
	}

	// Without DWARF the program links faster. Its stack traces are the same.
	args := append([]string{"build", "-ldflags=-w", "-o", to}, flags...)
	cgo := "CGO_ENABLED=0"
	if os.Getenv("DHTTEST_RACE") != "" {
		args = append(args, "-race")
		cgo = "CGO_ENABLED=1" // the race detector needs it
	}

	cmd := exec.Command("go", append(args, "pipelinedht/cmd/dht")...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", filepath.Base(to), err, out)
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
