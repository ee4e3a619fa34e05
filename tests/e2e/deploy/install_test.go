//go:build e2e && soak

package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// clientProgram is a user's program that uses the Go client.
const clientProgram = `package main

import (
	"context"
	"fmt"
	"os"

	"pipelinedht/httpapi/client"
)

func main() {
	c := client.New(os.Args[1])
	defer c.Close()
	_, err := c.Put(context.Background(), "k", []byte("v"), client.PutOptions{})
	value, getErr := c.Get(context.Background(), "k")
	fmt.Printf("%s %v %v\n", value.Bytes, err, getErr)
}
`

// gitAddress is where that program's author finds the repository.
const gitAddress = "git.example.com/team/table"

// freshMachine stands for a machine that has Go and git, but no clone of the repository.
type freshMachine struct {
	t   *testing.T
	dir string
	env []string
}

// newFreshMachine commits the current source to a new repository, and configures git to resolve gitAddress to it.
func newFreshMachine(t *testing.T) *freshMachine {
	t.Helper()
	root, err := filepath.Abs(moduleRoot)
	must(t, err)
	m := &freshMachine{t: t, dir: harness.Dir(t, "install")}

	// go get reads more modules than a build does. This fetches them, unless make lint has done so.
	m.run("go", "-C", root, "mod", "tidy", "-diff")
	modules := strings.TrimSpace(m.run("go", "env", "GOMODCACHE"))
	m.env = []string{
		"HOME=" + m.dir, "GIT_CONFIG_GLOBAL=" + filepath.Join(m.dir, "gitconfig"), "GIT_CONFIG_NOSYSTEM=1",
		"GOCACHE=" + strings.TrimSpace(m.run("go", "env", "GOCACHE")), "GOMODCACHE=" + filepath.Join(m.dir, "modules"),
		"GOBIN=" + filepath.Join(m.dir, "bin"), "GOWORK=off", "GOTOOLCHAIN=local",
		"GOPRIVATE=git.example.com", "GOPROXY=off", "GONOSUMDB=*", // no network: all other modules are in the cache
		// The same flags as for the tests, so most packages are compiled already.
		"CGO_ENABLED=0", "GOFLAGS=-modcacherw " + os.Getenv("GOFLAGS"),
	}
	linkEntries(t, modules, filepath.Join(m.dir, "modules"))
	linkEntries(t, filepath.Join(modules, "cache", "download"), filepath.Join(m.dir, "modules", "cache", "download"))

	repository := filepath.Join(m.dir, "table.git")
	m.run("git", "init", "--quiet", "--bare", "--initial-branch=main", repository)
	for _, line := range []string{"add --all", "-c user.name=x -c user.email=x@example.com commit --quiet --message=source"} {
		m.run("git", append([]string{"--git-dir", repository, "--work-tree", root}, strings.Fields(line)...)...)
	}
	for _, ending := range []string{".git", ""} { // Go tries both
		m.run("git", "config", "--global", "--add", "url.file://"+repository+".insteadOf", "https://"+gitAddress+ending)
	}
	return m
}

// linkEntries fills a module cache directory with symlinks to the entries of another, so that new modules are written
// only to the new one.
func linkEntries(t *testing.T, from, to string) {
	t.Helper()
	must(t, os.MkdirAll(to, 0o755))
	entries, err := os.ReadDir(from)
	must(t, err)
	for _, entry := range entries {
		if entry.Name() != "cache" {
			must(t, os.Symlink(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())))
		}
	}
}

// run runs a command line and returns its output. The working directory is the module x, once that exists.
func (m *freshMachine) run(name string, args ...string) string {
	m.t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = filepath.Join(m.dir, "x")
	if _, err := os.Stat(cmd.Dir); err != nil {
		cmd.Dir = m.dir
	}
	cmd.Env = append(os.Environ(), m.env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		m.t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// TestInstallFromGitAddress runs the commands of docs/operations/install.md. Users need only the address of the
// repository to install the program, to use the Go client, and to embed a cluster in a test. It is a soak test
// because Go compiles the whole module anew for each new commit.
func TestInstallFromGitAddress(t *testing.T) {
	t.Parallel()
	m := newFreshMachine(t)
	lines := harness.MatchIn(t, "docs/operations/install.md", "(?s)\n(mkdir x && .*?)\n```")
	m.run("sh", "-ec", strings.ReplaceAll(lines, "HOST/REPO", gitAddress))
	program := filepath.Join(m.dir, "bin", "dht")
	commit := m.run("git", "--git-dir", filepath.Join(m.dir, "table.git"), "rev-parse", "HEAD")
	version := fmt.Sprintf("dht v%s (commit %.12s, ", releaseNumber(t), commit)
	if got := m.run(program, "version"); !strings.HasPrefix(got, version) {
		t.Errorf("dht version: got %q, want %q…", got, version)
	}
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Program: program})

	m.run("go", "get", "pipelinedht/httpapi/client")
	must(t, os.WriteFile(filepath.Join(m.dir, "x", "main.go"), []byte(clientProgram), 0o644))
	if got, want := m.run("go", "run", ".", n.Address()), fmt.Sprintln("v", nil, nil); got != want {
		t.Errorf("a program with the Go client: printed %q, want %q", got, want)
	}

	// Inside this module, a package may import internal ones. Only another module shows that a user needs none.
	shop := newProject(t, "shop_test.go")
	lines = harness.MatchIn(t, "docs/guides/embedding.md", "(?s)\n(go mod edit .*?)\n```")
	script := `cd "$1"; go mod init shop` + "\n" + strings.ReplaceAll(lines, "HOST/REPO", gitAddress) + "\ngo test -vet=off -v"
	if got := m.run("sh", "-ec", script, "sh", shop.dir); !strings.Contains(got, "--- PASS: TestWriteCountLockAndFollow") {
		t.Errorf("a test with an embedded cluster: printed %q", got)
	}
}
