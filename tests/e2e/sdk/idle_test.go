//go:build e2e

package sdk_test

import (
	"context"
	"os"
	"os/exec"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestAsyncPythonClientReusesOnlyOpenConnections(t *testing.T) {
	t.Parallel()
	const debianPython = "/usr/bin/python3" // It has uvloop, and may not be the first in PATH.
	harness.Need(t, debianPython)
	if err := exec.Command(debianPython, "-c", "import uvloop").Run(); err != nil && !harness.IsStrict() {
		t.Skip("install python3-uvloop to run this test")
	}
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, debianPython, "-B", "-W", "error", scriptPath("idle_test.py"))
	cmd.Env = append(os.Environ(), "PYTHONPATH="+packagedClients(t), "CERTIFICATES="+ca.File("."))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
