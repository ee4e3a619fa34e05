//go:build e2e

package docs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

const quickStart = "docs/quickstart.md"

// runnable reports whether the tests run a block. Commands that need a reader's own machines are "sh".
func runnable(b harness.CodeBlock) bool {
	return slices.Contains([]string{"console", "python", "js", "go"}, b.Language) && !needsProject.MatchString(b.Text)
}

// needsProject matches the examples for tracing and for tests, which need a project with installed packages. Tests in
// tests/e2e/sdk and tests/e2e/deploy run them.
var needsProject = regexp.MustCompile(`opentelemetry|dht\.testing|pipelinedht/testing|embeddedtest`)

// TestManualExamplesRun follows each page from top to bottom, with only the ports changed.
func TestManualExamplesRun(t *testing.T) {
	t.Parallel()
	for _, name := range harness.MarkdownFiles(t) {
		if name == backupPage || name == repositoriesPage || name == "docs/guides/sessions.md" { // they have tests of their own
			continue
		}
		blocks := slices.DeleteFunc(harness.ReadPage(t, name).Blocks, func(b harness.CodeBlock) bool { return !runnable(b) })
		if len(blocks) == 0 {
			if strings.HasPrefix(name, "docs/guides/") {
				t.Errorf("%s has no example that runs", name)
			}
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := shellFor(t, name)
			setUp(t, s, name)
			for _, block := range blocks {
				runBlock(t, s, block)
			}
		})
	}
}

// setUp does what a page expects its reader to have done before the first example.
func setUp(t *testing.T, s *readerShell, name string) {
	t.Helper()
	isTutorial := name == "README.md" || name == quickStart || strings.HasPrefix(name, "docs/guides/")
	if !isTutorial { // the other pages assume that dht and the clients are installed
		s.run("curl -fO localhost:9876/client/dht.py")
		return
	}

	s.enterClone()
	if strings.Contains(harness.ReadPage(t, name).Prose, "(../quickstart.md#set-up-for-the-guides)") {
		s.run(harness.MatchIn(t, quickStart, "(?s)\n## Set up for the guides\n.*?```sh\n(.*?)\n```"))
	}
}

// shellFor returns a shell with the nodes that a page expects.
func shellFor(t *testing.T, name string) *readerShell {
	t.Helper()
	switch name {
	case quickStart: // starts its own
		return newReaderShell(t, consecutivePorts(t))
	case "README.md":
		s := newReaderShell(t, consecutivePorts(t))
		script, err := filepath.Abs("../../local/cluster.sh") // of make run
		must(t, err)
		must(t, os.Symlink(script, filepath.Join(s.dir, "cluster.sh")))
		printed := s.run("sh cluster.sh bin/dht 9876 &")
		harness.Await(t, commandTimeout, "make run has started its nodes", func() error {
			if !strings.Contains(printed(), "curl") {
				return fmt.Errorf("it has printed %q", printed())
			}
			return nil
		})
		return s
	}
	port := harness.Start(t, "peer1").Port
	return newReaderShell(t, [3]int{port, port, port})
}

func runBlock(t *testing.T, s *readerShell, block harness.CodeBlock) {
	t.Helper()
	switch block.Language {
	case "console":
		for _, program := range []string{"jq", "python3"} {
			if strings.Contains(block.Text, "$ "+program+" ") || strings.Contains(block.Text, "$("+program+" ") {
				harness.Need(t, program)
			}
		}
		s.replay(block.Text)
	case "python":
		harness.Need(t, "python3")
		s.write("example.py", block.Text)
		s.run(fmt.Sprintf("python3 <%q/example.py", s.dir)) // so it imports from the current directory
	case "js":
		harness.Need(t, "node")
		repository, err := filepath.Abs("../../..")
		must(t, err)
		s.run(fmt.Sprintf("mkdir -p %[1]q && ln -sfn %[2]q %[1]q/pipelinedht", filepath.Join(s.dir, "node_modules"), repository)) // as npm link does
		s.write("example.mjs", block.Text)
		s.run(fmt.Sprintf("node --input-type=module <%q/example.mjs", s.dir))
	case "go":
		s.write("example.go", block.Text)
		build := exec.Command("go", "build", "-ldflags=-w", "-o", filepath.Join(s.dir, "example"), filepath.Join(s.dir, "example.go"))
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		s.run(fmt.Sprintf("(cd %q && ./example)", s.dir)) // as in the reader's own module
	}
}
