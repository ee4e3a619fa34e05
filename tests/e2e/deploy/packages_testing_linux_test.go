//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Each project gets the packages from dist, and nothing in its PATH but Node.js.
func TestPackagesStartNodesForTestsWithoutGo(t *testing.T) {
	t.Parallel()
	harness.Need(t, "node", "npm", "tsc", "vitest", "jest", "pytest@9")
	needPythonBuildTools(t)
	dist := newProject(t)
	dist.run("cp", harness.Program(), "dht-linux-"+runtime.GOARCH)
	dist.run("sh", harness.Path(t, "deploy/package-clients.sh"), "v1.8.8-rc1", ".", "linux/"+runtime.GOARCH)

	t.Run("JavaScript", func(t *testing.T) {
		t.Parallel()
		p := newProjectWithoutGo(t, "node_user.mts")
		p.run("npm", "init", "--yes")
		install := func(pattern string) {
			p.run("sh", "-c", `npm install --offline --no-audit --save-dev "$0"/`+pattern, dist.dir)
		}
		install("dht-js-*.tgz")
		p.compile("node_user.mts")
		p.expectAdviceWithoutProgram("npm install --save-dev ./dist/pipelinedht-bin-linux-", "node", "node_user.mjs")
		install("pipelinedht-bin-*.tgz")
		p.run("node_modules/.bin/dht", "version")

		// The example asserts that its counter is 1, so two copies fail if they share a node.
		example := manualTest(t, "javascript", "js")
		for _, name := range []string{"a", "b"} {
			p.write(name+".test.mjs", example)
			p.write(name+".spec.mjs", strings.Replace(example, `"node:test"`, `"vitest"`, 1))
		}
		p.expectOutput("# pass 2\n", "node", "--test", "--test-reporter=tap", "--test-concurrency=2")

		p.run("sh", "-c", `ln -s "$(npm root --global)/vitest" node_modules`)
		for _, pool := range []string{"forks", "threads"} {
			p.expectOutput(`"numPassedTests":2,`, pathOf(t, "vitest"), "run", "--pool", pool, "--maxWorkers=2", "--reporter=json", "--outputFile=/dev/stdout", "spec")
		}

		p.write("common.test.js", `test("require", async () => {
			jest.useFakeTimers()
			await (await require("pipelinedht/testing").startNode()).stop()
		})`)
		p.expectOutput(`"numPassedTests":1,`, pathOf(t, "jest"), "--json", "--cacheDirectory", "jest-cache", "common")

		p.expectNodesToEndWithProcess("node", "node_user.mjs")
		p.expectOutput(nodeUserOutput, pathOf(t, "env"), "--chdir=/", "node", filepath.Join(p.dir, "node_user.mjs"))
	})

	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		p := newProjectWithoutGo(t, "node_user.py")
		const python = "venv/bin/python"
		p.run(filepath.Join(filepath.Dir(pathOf(t, "pytest@9")), "python"), "-m", "venv", "--system-site-packages", "--without-pip", "venv")
		install := func(args ...string) {
			p.run(python, append([]string{"-m", "pip", "install", "--no-index", "--pre", "--find-links", dist.dir}, args...)...)
		}
		install("pipelinedht")
		p.expectAdviceWithoutProgram("--find-links dist pipelinedht-bin", python, "node_user.py")
		install("--target", "target", "pipelinedht-bin")
		p.expectOutput(nodeUserOutput, "PYTHONPATH=target", python, "node_user.py")
		install("pipelinedht-bin")

		example := manualTest(t, "python", "python")
		p.write("test_a.py", example)
		p.write("test_b.py", example)
		p.expectOutput(" 2 passed in ", python, "-m", "pytest", "-W", "error")
		p.run(python, "-m", "mypy", "--strict", "test_a.py") // Debian's mypy is too old for the Python of pytest

		p.run("mkdir", "shared")
		p.write("shared/conftest.py", harness.MatchIn(t, "docs/clients/python.md", "(?s)at the top of `conftest.py`.*?```python\n(.*?)```"))
		p.write("shared/test_table_of_module.py", "import dht\ntable = dht.Table()\ndef test_add(): assert table.add('visits') == 1\n")
		p.expectOutput(" 1 passed in ", python, "-m", "pytest", "-W", "error", "shared")

		p.expectNodesToEndWithProcess(python, "node_user.py")
	})
}

func TestProgramPackagesAreReproducibleAndNameTheirPlatform(t *testing.T) {
	t.Parallel()
	harness.Need(t, "npm")
	needPythonBuildTools(t)
	p := newProject(t)
	platforms := strings.Fields(harness.MatchIn(t, "Makefile", `PLATFORMS \?= (.*)`))
	for _, dir := range []string{"first", "second"} {
		p.run("mkdir", dir)
		for _, platform := range platforms {
			p.write("binary", "#!/bin/sh\necho "+platform+"\n")
			p.run(debianPython, harness.Path(t, "deploy/package_program.py"), "binary", platform, "1.2.3", "1.2.3", dir)
		}
		time.Sleep(2 * time.Second) // the resolution of a zip file's dates
	}
	p.run("diff", "-r", "first", "second")

	// Unlike pip, wheel checks the hashes.
	p.run("sh", "-ec", `for wheel in first/*.whl; do "$0" -m wheel unpack --dest unpacked "$wheel"; done`, debianPython)
	for tag, want := range map[string]string{"musllinux_1_1_aarch64": "linux/arm64", "macosx_15_0_arm64": "darwin/arm64", "win_amd64": "windows/amd64"} {
		p.run(debianPython, "-m", "pip", "install", "--no-index", "--find-links", "first", "--only-binary=:all:", "--platform", tag, "--target", tag, "pipelinedht-bin")
		p.expect(want+"\n", "sh", "-c", tag+"/bin/dht*")
	}

	// A team lists the packages of all its platforms.
	p.run("npm", "init", "--yes")
	p.run("sh", "-c", "npm install --offline --no-audit --save-optional ./first/*.tgz")
	p.expect("linux/"+runtime.GOARCH+"\n", "node_modules/.bin/dht")
}

// manualTest returns the first example in the section "Test your application" of a client's page.
func manualTest(t *testing.T, page, language string) string {
	return harness.MatchIn(t, "docs/clients/"+page+".md", "(?s)# Test your application\n.*?```"+language+"\n(.*?)```")
}

// pathOf returns the file that a program in PATH links to.
func pathOf(t *testing.T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	must(t, err)
	path, err = filepath.EvalSymlinks(path)
	must(t, err)
	return path
}

// projectWithoutGo is a project that runs its tests with only its own folder "path" in PATH.
type projectWithoutGo struct{ project }

func newProjectWithoutGo(t *testing.T, programs ...string) projectWithoutGo {
	p := newProject(t, programs...)
	p.run("mkdir", "path")
	p.run("ln", "-s", pathOf(t, "node"), "path")
	return projectWithoutGo{p}
}

// envArgs returns the arguments of env(1) for a command. The variables would stop a node that read them.
func (p projectWithoutGo) envArgs(command ...string) []string {
	return append([]string{"PATH=" + filepath.Join(p.dir, "path"), "DHT_DATA_DIR=data", "DHT_ADDR=" + harness.DeadAddress(p.t)}, command...)
}

// expectOutput runs a command that must print want among other things, and leave no node running.
func (p projectWithoutGo) expectOutput(want string, command ...string) {
	p.t.Helper()
	if got := p.run("env", p.envArgs(command...)...); !strings.Contains(got, want) {
		p.t.Errorf("%s: got\n%s\nwant %q in it", command, got, want)
	}

	must(p.t, harness.Poll(time.Minute, func() error {
		links, _ := filepath.Glob("/proc/*/exe") // the pattern is valid
		for _, link := range links {
			if program, _ := os.Readlink(link); strings.HasPrefix(program, p.dir) {
				return fmt.Errorf("after %s, %s is running as %s", command, program, link)
			}
		}
		return nil
	}))
}

// nodeUserOutput is what testdata/node_user.* print.
const nodeUserOutput = "true\nstopped\nkept\n"

// expectNodesToEndWithProcess runs a node_user to its end, and then until it kills itself. The variables would make a
// table fail that read them.
func (p projectWithoutGo) expectNodesToEndWithProcess(command ...string) {
	p.t.Helper()
	line := "DHT_TOKEN_FILE=missing DHT_CA=missing DHT_CERT=missing " + strings.Join(command, " ")
	p.expectOutput(nodeUserOutput, "/bin/sh", "-c", line)
	p.expectOutput(nodeUserOutput+"137\n", "/bin/sh", "-c", line+" kill; echo $?")
}

// expectAdviceWithoutProgram runs a command with no dht in PATH, and with several that start no node.
func (p projectWithoutGo) expectAdviceWithoutProgram(advice string, command ...string) {
	p.t.Helper()
	for _, c := range []struct{ script, want string }{
		{"", "the program dht was not found"},
		{"echo 'dht: unknown flag --stop-on-stdin-close' >&2; exit 2", ": dht: unknown flag --stop-on-stdin-close"},
		{"exit 0", "has ended"},
		{"echo 'bootstrapping from 3 routers'; exec /bin/sleep 600", "bootstrapping from 3 routers"},
	} {
		if c.script != "" {
			p.write("path/dht", "#!/bin/sh\n"+c.script+"\n")
			p.run("chmod", "+x", "path/dht")
		}
		got := p.run("env", p.envArgs(append([]string{"/bin/sh", "-c", `! "$@" 2>&1`, "sh"}, command...)...)...)
		if !strings.Contains(got, c.want) || !strings.Contains(got, advice) {
			p.t.Errorf("with the program %q: got\n%s\nwant %q and %q", c.script, got, c.want, advice)
		}
	}
	// The last of them stays in PATH, so that later commands show that a package takes precedence.
}
