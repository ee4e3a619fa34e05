//go:build e2e

package deploy_test

import (
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// The packages are built from the whole client directory, as they are when pip or npm installs from git.
func TestClientPackagesOmitUnitTests(t *testing.T) {
	t.Parallel()
	harness.Need(t, "npm", "tsc")
	needPythonBuildTools(t)
	p := newProject(t)
	p.run("mkdir", "httpapi", "deploy")
	for _, name := range []string{"httpapi/client", "deploy/build-javascript.mjs", "package.json", "pyproject.toml"} {
		p.run("cp", "-R", harness.Path(t, name), name)
	}

	p.run(debianPython, "-m", "pip", "wheel", "--no-index", "--no-build-isolation", ".")
	for module, files := range map[string]string{
		"dht/_table.py":       p.run("sh", "-c", debianPython+" -m zipfile --list *.whl"),
		"javascript/table.js": p.run("npm", "pack", "--dry-run", "--json"),
	} {
		if !strings.Contains(files, module) || strings.Contains(files, "_test.") {
			t.Errorf("want a package with %s and without tests, got:\n%s", module, files)
		}
	}
}
