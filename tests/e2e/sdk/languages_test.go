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

	// merging is pipelinedht/node with the option merge. It needs real nodes, and fails a test in which no call was merged.
	merging = "node_merge"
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
	withClusterFor(t, soak.Size("go python3 "+nodeEntries, allLanguages), test)
}

// withClusterEachMerging takes merging in place of node_http, whose connections it also uses. A soak takes both.
func withClusterEachMerging(t *testing.T, test func(t *testing.T, d *driver)) {
	t.Helper()
	withClusterFor(t, soak.Size("go python3 node", allLanguages)+" "+merging, test)
}

func withClusterFor(t *testing.T, languages string, test func(t *testing.T, d *driver)) {
	t.Helper()
	for language := range strings.FieldsSeq(languages) {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			test(t, driverOf(t, language, nil))
		})
	}
}

func driverOf(t *testing.T, language string, env []string) *driver {
	t.Helper()
	var program []string
	clients := clientsIn(t, language)
	switch language {
	case "cli":
		return startCLIDriver(t, env)
	case "go":
		must(t, buildGoDriver())
		program = []string{filepath.Join(scratch, "driver")}
	case "python3", "asyncio":
		// Without the site's packages (-S), the client shows that it needs none.
		program = []string{python(t), "-S", "-W", "error", "testdata/driver.py", language}
	case "node_http", merging:
		harness.Need(t, "node")
		program = []string{"node", "testdata/driver.mjs", filepath.Join(clients, "dht.mjs")}
	default:
		harness.Need(t, language)
		program = []string{language, "testdata/driver.mjs", filepath.Join(clients, "dht.mjs")}
	}
	d := startDriver(t, program, slices.Concat(env, []string{"PYTHONPATH=" + clients}))
	d.language = language
	if language == merging {
		t.Cleanup(func() {
			if d.mergedCalls(t) == 0 {
				t.Error("no call was merged")
			}
		})
	}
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

// clientsIn returns the folder from which a driver imports its client. Python and JavaScript have two drivers each. One gets
// the served file and the other the package, so each test covers both forms in no more time.
func clientsIn(t *testing.T, language string) string {
	t.Helper()
	if language == "python3" || language == "node" {
		return servedClients(t)
	}
	if language == merging {
		return mergingClient(t)
	}
	return packagedClients(t)
}

// servedClients returns a folder with dht.py and dht.mjs, as a node serves them.
func servedClients(t *testing.T) string {
	t.Helper()
	downloadClients.Do(func() {
		n := harness.Start(t, "peer1", "--partitions", "4")
		defer n.Kill()
		for served, name := range map[string]string{"dht.py": "dht.py", "dht.js": "dht.mjs"} {
			file, err := n.Do("GET", "/client/"+served, nil)
			must(t, err)
			must(t, os.WriteFile(filepath.Join(scratch, name), []byte(file.Body), 0o600))
		}
	})
	return scratch
}

var downloadClients sync.Once

// packagedClients returns a folder with the Python package, and with the entry pipelinedht/node as dht.mjs.
func packagedClients(t *testing.T) string {
	t.Helper()
	return linkClients(t, moduleRoot, "node.js")
}

// mergingClient returns a folder with testdata/merging.mjs as dht.mjs.
func mergingClient(t *testing.T) string {
	t.Helper()
	folder := t.TempDir()
	must(t, os.Symlink(harness.Path(t, "tests/e2e/sdk/testdata/merging.mjs"), filepath.Join(folder, "dht.mjs")))
	return folder
}

// linkClients returns a folder with links to the clients in the source of a module. dht.mjs is the given entry.
func linkClients(t *testing.T, module, entry string) string {
	t.Helper()
	source, err := filepath.Abs(filepath.Join(module, "httpapi/client"))
	must(t, err)
	forPython, err := filepath.Glob(filepath.Join(source, "python/dht*")) // one file up to 0.21.0, and then a package
	must(t, err)

	folder := t.TempDir()
	must(t, os.Symlink(forPython[0], filepath.Join(folder, filepath.Base(forPython[0]))))
	must(t, os.Symlink(filepath.Join(source, "javascript", entry), filepath.Join(folder, "dht.mjs")))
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
	run("python3", packagedClients(t), python)
	run("node", servedClients(t), javaScript)
	run("node_http", packagedClients(t), javaScript)
}

// scriptPath locates a script by its file name. Unit tests are beside their client, and other scripts are in testdata.
func scriptPath(name string) string {
	switch {
	case strings.HasSuffix(name, "_test.py"):
		return filepath.Join(moduleRoot, "httpapi/client/python/tests", name)
	case strings.HasSuffix(name, "_test.mjs"):
		return filepath.Join(moduleRoot, "httpapi/client/javascript/test", name)
	default:
		return filepath.Join("testdata", name)
	}
}

// runScript runs a script with the clients in a folder, and returns its output. Python imports its
// client from there, and Node gets the file as its last argument.
func runScript(t *testing.T, clients string, env []string, script string, arguments ...string) []byte {
	t.Helper()
	line := append([]string{scriptPath(script)}, arguments...)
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
