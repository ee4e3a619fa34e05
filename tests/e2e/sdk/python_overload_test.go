//go:build e2e

package sdk_test

import "testing"

// The script brings its own fake nodes, and runs in simulated time.
func TestPythonOverloadSuitePasses(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), []string{"PYTHONWARNINGS=error"}, "overload_test.py")
}
