//go:build e2e

package docs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

func TestRetryWrapperAppliesWriteOnceAndReportsItsOutcome(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	node := harness.Start(t, "peer1")

	dir := t.TempDir()
	code := harness.MatchIn(t, "docs/reference/clients.md", "(?s)\n## Errors\n.*?```python\n(.*?)```")
	code = strings.NewReplacer("localhost:9876", node.Address(), "localhost:9877", node.Address()).Replace(code)
	must(t, os.WriteFile(filepath.Join(dir, "wrapper.py"), []byte(code), 0o600))

	cmd := exec.CommandContext(t.Context(), "python3", "-B", "testdata/retry_test.py", node.Address(), fmt.Sprint(node.PID()))
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../httpapi/client/python:"+dir)
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Run())
}
