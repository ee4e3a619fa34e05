//go:build e2e

package docs_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"pipelinedht/tests/harness"
)

func TestRetryWrapperAppliesWriteOnceAndReportsItsOutcome(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	node := harness.Start(t, "peer1")

	cmd := exec.CommandContext(t.Context(), "python3", "-B", "testdata/retry_test.py", node.Address(), fmt.Sprint(node.PID()))
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../httpapi/client/python:../../../docs/examples", "DHT_ADDR="+node.Address())
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Run())
}
