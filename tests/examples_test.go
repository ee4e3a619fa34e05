package tests_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// The Go client's examples say "Prints" instead of "Output", so that go test does not run them without a node.
func TestGoClientExamplesPrintTheirDocumentedOutput(t *testing.T) {
	t.Parallel()
	node := harness.Start(t, "peer1", "--partitions", "4")
	source, err := os.ReadFile("../httpapi/client/example_test.go")
	must(t, err)

	address := strconv.Quote("http://" + node.Address())
	runnable := strings.NewReplacer("// Prints:", "// Output:", "client.DefaultAddress", address).Replace(string(source))
	file := filepath.Join(t.TempDir(), "example_test.go")
	must(t, os.WriteFile(file, []byte(runnable), 0o600))

	out, err := exec.CommandContext(t.Context(), "go", "test", "-v", "-count=1", "-vet=off", "-timeout=2m", file).CombinedOutput()
	passed, want := strings.Count(string(out), "--- PASS: Example"), strings.Count(runnable, "\nfunc Example")
	if err != nil || passed != want {
		t.Errorf("%d of %d examples passed: %v\n%s", passed, want, err, out)
	}
}
