//go:build e2e

package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// debianPython has the setuptools, wheel and venv that .ci/install installs. The first python3 in PATH may be another.
const debianPython = "/usr/bin/python3"

// needPythonBuildTools is harness.Need for the modules that build and install a wheel without a network.
func needPythonBuildTools(t *testing.T) {
	t.Helper()
	harness.Need(t, debianPython)
	// An import of setuptools fails after one of pip.
	if exec.Command(debianPython, "-c", "import setuptools, wheel, venv, pip").Run() == nil {
		return
	}
	if harness.IsStrict() {
		t.Fatalf("%s lacks pip, setuptools, venv or wheel: CI must install them, see .ci/install", debianPython)
	}
	t.Skipf("%s lacks pip, setuptools, venv or wheel: install them to run this test", debianPython)
}

// commitSource commits the checkout as it is now to a new repository, and returns its URL for pip and npm.
func commitSource(t *testing.T, root string) string {
	t.Helper()
	p := newProject(t)
	git := []string{"--git-dir", p.dir, "--work-tree", root, "-c", "user.name=a test", "-c", "user.email=test@localhost"}
	p.run("git", "init", "--quiet", "--bare", p.dir)
	p.run("git", append(git, "add", "--all")...)
	p.run("git", append(git, "commit", "--quiet", "--message=source")...)
	return "git+file://" + p.dir
}

// TestClientPackagesInstall installs each client from its package, and in the soak run also from a git URL.
// A type-checked program then writes, counts, locks and follows.
func TestClientPackagesInstall(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git", "mypy", "node", "npm", "tsc")
	needPythonBuildTools(t)
	root, err := filepath.Abs(moduleRoot)
	must(t, err)
	dist := newProject(t)
	dist.run("sh", filepath.Join(root, "deploy", "package-clients.sh"), "v1.8.8-0.20270102150405-a123456789ab+dirty", ".")
	const pythonVersion = "1.8.8.dev20270102150405+a123456789ab.dirty"
	wheel := filepath.Join(dist.dir, "pipelinedht-"+pythonVersion+"-py3-none-any.whl")
	tarball := filepath.Join(dist.dir, "dht-js-1.8.8-0.20270102150405-a123456789ab+dirty.tgz")
	forPip, forNPM := map[string]string{"wheel": wheel}, map[string]string{"tarball": tarball}
	if soak.Enabled {
		gitURL := commitSource(t, root)
		forPip["pip from git"], forNPM["npm from git"] = gitURL, gitURL
	}
	n := harness.Start(t, "peer1")

	for name, source := range forPip {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, "app.py")
			const python = "venv/bin/python"
			p.run(debianPython, "-m", "venv", "--system-site-packages", "--without-pip", "venv")
			p.run(python, "-m", "pip", "install", "--no-index", "--no-build-isolation", source)
			p.run("mypy", "--strict", "--python-executable", python, "app.py")
			p.expect("locked True hits 2 keys 3\nAda\nGrace\nhits 3\n", python, "app.py", n.Address(), name+"/")
			if source == wheel {
				p.expect(pythonVersion+"\n", python, "-c", "import dht; print(dht.__version__)")
			}
		})
	}

	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	token := tokens.ByName["admin"]
	secure := harness.StartSpec(t, harness.Spec{Name: "secure", Token: token, Args: []string{
		"--partitions", "4", "--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
	for name, source := range forNPM {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, "app.mts")
			p.run("npm", "init", "--yes")
			p.run("sh", "-c", "echo allow-git=root >.npmrc") // as in the manual, for npm 12
			// From git, npm installs TypeScript to generate the declarations. .ci/install has put it into npm's cache.
			p.run("npm", "install", "--prefer-offline", "--no-audit", source)
			p.run("sh", "-c", `sed 's,"pipelinedht","pipelinedht/node",' app.mts >node.mts`)
			p.compile("app.mts", "node.mts")
			// Editors show the comment before each overload.
			p.expect("4\n", "sh", "-c", `grep -A1 '\*/$' node_modules/pipelinedht/build/table.d.ts | grep -Ec '^ +(atomic|batch)[<(]'`)

			const output = "locked true\nhits 2 keys 3\nAda\nGrace\n"
			p.expect(output, "node", "app.mjs", n.Address(), name+"/")
			p.expect(output, "env", "DHT_CA="+ca.File("ca.crt"), "DHT_TOKEN="+token, "node", "node.mjs", secure.Address(), name+"/")
		})
	}
}

// pip keeps the installed client, and reports success, if the one at a git address has the same version.
func TestPipUpgradesFromLastRelease(t *testing.T) {
	t.Parallel()
	harness.Need(t, "git")
	needPythonBuildTools(t)
	root, err := filepath.Abs(moduleRoot)
	must(t, err)
	releases := harness.Releases(t)
	p := newProject(t)
	archive := filepath.Join(p.dir, "last.tar")
	p.run("git", "-C", root, "archive", "--prefix=last/", "--output", archive, releases[len(releases)-1])

	const python = "venv/bin/python"
	p.run(debianPython, "-m", "venv", "--system-site-packages", "--without-pip", "venv")
	for _, source := range []string{archive, commitSource(t, root)} {
		p.run(python, "-m", "pip", "install", "--upgrade", "--no-index", "--no-build-isolation", source)
	}
	installed := p.run(python, "-c", "import dht; print(dht.__file__, end='')")
	p.run("cmp", installed, filepath.Join(root, "httpapi/client/python/dht/__init__.py"))
}

// pip sorts 1.3.0rc1.dev… before 1.3.0rc1, and would not upgrade to it.
func TestPythonDevVersionSortsAfterItsReleaseCandidate(t *testing.T) {
	t.Parallel()
	needPythonBuildTools(t)
	script, err := filepath.Abs(filepath.Join(moduleRoot, "deploy", "package-clients.sh"))
	must(t, err)
	p := newProject(t)
	p.run("sh", script, "v1.3.0-rc1.0.20270102150405-a123456789ab", ".")
	p.expect("pipelinedht-1.3.0rc1.post0.dev20270102150405+a123456789ab-py3-none-any.whl\n", "sh", "-c", "ls *.whl")
}

// Whoever runs make dist for a binary or an image may have nothing but Go, or an old TypeScript.
func TestClientPackagesAreSkippedWithoutTheirTools(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs(filepath.Join(moduleRoot, "deploy", "package-clients.sh"))
	must(t, err)
	want := "no Python package: it needs python3 with pip\n" +
		"no JavaScript package: it needs npm, and a tsc that knows ES2026: npm install --global typescript@" +
		harness.MatchIn(t, "package.json", `"typescript": "(.*)"`) + "\n"

	for _, programs := range []map[string]string{
		{"python3": "exit 127", "npm": "exit 127"},
		{"python3": "exit 127", "tsc": `case "$*" in *es2026*) exit 1; esac`},
	} {
		p := newProject(t)
		for name, body := range programs {
			must(t, os.WriteFile(filepath.Join(p.dir, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700))
		}
		p.expect(want, "env", "PATH="+p.dir+":"+os.Getenv("PATH"), "sh", script, "v1.2.3", "dist")
	}
}
