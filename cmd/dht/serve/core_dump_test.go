//go:build unix

package serve

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

// A crash must not look like ExitUsage. The test re-executes itself as a process that panics in a goroutine.
func TestPanicAbortsWithoutCoreDump(t *testing.T) {
	const variable = "DHTTEST_PANICS"
	if os.Getenv(variable) != "" {
		cli.AbortOnCrash()
		disableCoreDumps(&cli.Program{LookupEnv: os.LookupEnv})
		go panic("planted")
		select {}
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || !strings.Contains(string(out), "panic: planted") {
		t.Fatalf("got %v, and the output %q", err, out)
	}
	if status := exit.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGABRT || status.CoreDump() {
		t.Errorf("a process that panics: got %v, want SIGABRT and no core file", err)
	}
}
