//go:build e2e

package sdk_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestGoPageTracesCallsAndTestsApplication runs the examples of the Go page that are no programs: the hook for OpenTelemetry,
// and the test with an embedded cluster. It adds OpenTelemetry to a copy of go.mod, so that the project does not depend on it.
func TestGoPageTracesCallsAndTestsApplication(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4", "--access-log", "writes")
	dir := t.TempDir()
	write := func(name, text string) (path string) {
		path = filepath.Join(dir, name)
		must(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	copyIn := func(name string) (path string) {
		text, err := os.ReadFile(harness.Path(t, name))
		must(t, err)
		return write(filepath.Base(name), string(text))
	}

	modFile := copyIn("go.mod")
	copyIn("go.sum")
	runGo := func(command string, arguments ...string) string {
		cmd := exec.CommandContext(t.Context(), "go", append([]string{command, "-modfile", modFile}, arguments...)...)
		cmd.Env = append(os.Environ(), "SHOP_NODE="+n.Address())
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("go %s: %v\n%s", command, err, out)
		}
		return string(out)
	}
	runGo("get", "go.opentelemetry.io/otel/sdk/trace/tracetest@v1.48.0")

	arguments := []string{"-v", "-vet=off", copyIn("tests/e2e/sdk/testdata/traced_test.go")}
	for i, block := range harness.ReadPage(t, "docs/clients/go.md").Blocks {
		if strings.HasPrefix(block.Text, "package shop\n") {
			arguments = append(arguments, write(fmt.Sprintf("example%d_test.go", i), block.Text))
		}
	}
	printed := runGo("test", arguments...)
	if !strings.Contains(printed, "--- PASS: TestVisitIsCounted") {
		t.Errorf("the page's test has not run:\n%s", printed)
	}

	const writes = 202
	traceID := regexp.MustCompile(`trace_id=\w+`).FindString(printed)
	harness.Await(t, time.Minute, "the node logs each write with its trace ID", func() error {
		if got := strings.Count(n.Log(), traceID); got != writes {
			return fmt.Errorf("got %d lines with %q, want %d", got, traceID, writes)
		}
		return nil
	})
}
