//go:build unix

package embedded_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Inside this module, a package may import internal ones. Only another module shows that a user needs none.
func TestLongOtherModuleEmbedsCluster(t *testing.T) {
	root, err := filepath.Abs("../..")
	must(t, err)
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/outside")))
	// The module gets our requirements and checksums, as go mod tidy would give them, so the test needs no network.
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(root, name))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	for _, args := range [][]string{
		{"mod", "edit", "-module=example.com/shop", "-require=pipelinedht@v0.0.0", fmt.Sprintf("-replace=pipelinedht=%s", root)},
		{"test", "-count=1", "-vet=off", "-timeout=5m", "-v", "."},
	} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOPROXY=off", "GOWORK=off")
		out, err := cmd.CombinedOutput()
		if err != nil || args[0] == "test" && !strings.Contains(string(out), "--- PASS: TestWriteCountLockAndFollow") {
			t.Fatalf("go %s: %v\n%s", args[0], err, out)
		}
	}
}
