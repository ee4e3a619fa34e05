//go:build e2e

package sdk_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

const (
	// The Go client has a different API for some features, and tests of its own for those. "asyncio" is Python's
	// AsyncTable, and "node_http" is the entry pipelinedht/node.
	allLanguages    = "go " + scriptLanguages
	scriptLanguages = "python3 asyncio " + nodeEntries
	nodeEntries     = "node node_http"

	// allRuntimes is for tests of failing connections, which each implementation of fetch reports in its own way.
	allRuntimes = allLanguages + " bun"
)

// inEachLanguage runs a test with each client. They mostly wait for timers, so they run at once, whatever -parallel
// allows. A language that is not installed is skipped, except in CI.
func inEachLanguage(t *testing.T, languages string, env []string, test func(t *testing.T, d *driver)) {
	t.Helper()
	var running sync.WaitGroup
	for language := range strings.FieldsSeq(languages) {
		running.Go(func() {
			t.Run(language, func(t *testing.T) { test(t, driverOf(t, language, env)) })
		})
	}
	running.Wait()
}

// withClusterEach is inEachLanguage for a test that starts a cluster, so -parallel bounds how many run. Both Python
// tables have the same code for failover, so only a soak takes both.
func withClusterEach(t *testing.T, test func(t *testing.T, d *driver)) {
	t.Helper()
	for language := range strings.FieldsSeq(soak.Size("go python3 "+nodeEntries, allLanguages)) {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			test(t, driverOf(t, language, nil))
		})
	}
}

func driverOf(t *testing.T, language string, env []string) *driver {
	t.Helper()
	var program []string
	switch language {
	case "cli":
		return startCLIDriver(t, env)
	case "go":
		must(t, buildGoDriver())
		program = []string{filepath.Join(scratch, "driver")}
	case "python3", "asyncio":
		// Without the site's packages (-S), the client shows that it needs none.
		program = []string{python(t), "-S", "-W", "error", "testdata/driver.py", language}
	case "node_http":
		harness.Need(t, "node")
		program = []string{"node", "testdata/driver.mjs", filepath.Join(nodeHTTPClient(t), "dht.mjs")}
	default:
		harness.Need(t, language)
		program = []string{language, "testdata/driver.mjs", filepath.Join(currentClients(t), "dht.mjs")}
	}
	d := startDriver(t, program, slices.Concat(env, []string{"PYTHONPATH=" + currentClients(t)}))
	d.language = language
	return d
}

var buildGoDriver = sync.OnceValue(func() error { return buildWithClientOf(".", "testdata/driver.go", scratch) })

// buildWithClientOf builds a Go program into a folder, with the client of the module that has the directory dir.
func buildWithClientOf(dir, program, folder string) error {
	out, err := exec.Command("go", "-C", dir, "build", "-ldflags=-w", "-o", folder, program).CombinedOutput()
	if err != nil {
		return fmt.Errorf("build %s: %w\n%s", program, err, out)
	}
	return nil
}

// python returns the interpreter itself. The python3 of a version manager is a script that takes longer to start.
func python(t *testing.T) string {
	t.Helper()
	harness.Need(t, "python3")
	path, err := findPython()
	must(t, err)
	return string(path)
}

var findPython = sync.OnceValues(exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output)

// currentClients returns a folder with dht.py and dht.mjs.
func currentClients(t *testing.T) string {
	t.Helper()
	must(t, copyClients())
	return scratch
}

var copyClients = sync.OnceValue(func() error {
	for from, to := range map[string]string{"python/dht.py": "dht.py", "javascript/dht.js": "dht.mjs"} {
		text, err := os.ReadFile(filepath.Join(moduleRoot, "httpapi/client", from))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(scratch, to), text, 0o600); err != nil {
			return err
		}
	}
	return nil
})

// nodeHTTPClient returns a folder whose dht.mjs is the entry pipelinedht/node.
func nodeHTTPClient(t *testing.T) string {
	t.Helper()
	entry, err := filepath.Abs(filepath.Join(moduleRoot, "httpapi/client/javascript/node.js"))
	must(t, err)
	folder := t.TempDir()
	must(t, os.Symlink(entry, filepath.Join(folder, "dht.mjs")))
	return folder
}

// withEachScript runs a test with a Python script, and with a JavaScript one for both entries.
func withEachScript(t *testing.T, python, javaScript string, test func(t *testing.T, clients, script string)) {
	t.Helper()
	run := func(name, clients, script string) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, clients, script)
		})
	}
	run("python3", currentClients(t), python)
	run("node", currentClients(t), javaScript)
	run("node_http", nodeHTTPClient(t), javaScript)
}

// runScript runs a script from testdata with the clients in a folder, and returns its output. Python imports its
// client from there, and Node gets the file as its last argument.
func runScript(t *testing.T, clients string, env []string, script string, arguments ...string) []byte {
	t.Helper()
	line := append([]string{filepath.Join("testdata", script)}, arguments...)
	if strings.HasSuffix(script, ".py") {
		line = append([]string{python(t)}, line...)
	} else {
		harness.Need(t, "node")
		line = slices.Concat([]string{"node"}, line, []string{filepath.Join(clients, "dht.mjs")})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = slices.Concat(os.Environ(), env, []string{"PYTHONPATH=" + clients})
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return out
}
