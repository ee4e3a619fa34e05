//go:build e2e

package deploy_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// releaseNumber returns the version of the source, such as 0.9.0.
func releaseNumber(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "package.json"))
	must(t, err)
	var fields struct{ Version string }
	must(t, json.Unmarshal(text, &fields))
	return fields.Version
}

// project is a user's directory, outside the checkout.
type project struct {
	t   *testing.T
	dir string
}

// newProject returns a project with these programs from testdata.
func newProject(t *testing.T, programs ...string) project {
	t.Helper()
	p := project{t, t.TempDir()}
	for _, name := range programs {
		text, err := os.ReadFile(filepath.Join("testdata", name))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(p.dir, name), text, 0o644))
	}
	return p
}

// write creates or replaces a file in the project.
func (p project) write(name, text string) {
	p.t.Helper()
	must(p.t, os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o644))
}

// run runs a command in the project, and returns its standard output.
func (p project) run(name string, args ...string) string {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = p.dir
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		p.t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// expect runs a command, and compares its output.
func (p project) expect(want, name string, args ...string) {
	p.t.Helper()
	if got := p.run(name, args...); got != want {
		p.t.Errorf("%s %s: got\n%swant\n%s", name, strings.Join(args, " "), got, want)
	}
}

// compile checks a TypeScript program and its imports strictly, and writes the JavaScript beside them.
func (p project) compile(programs ...string) {
	p.t.Helper()
	options := []string{"--strict", "--noUnusedLocals", "--skipDefaultLibCheck", "--module", "nodenext", "--target", "es2026"}
	p.run("tsc", append(options, programs...)...)
}
