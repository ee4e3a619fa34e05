//go:build e2e

package docs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestRecipesSurviveFreezeAndKill(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	nodes := harness.Cluster(t, 3, "--partitions", "16")
	dir := t.TempDir()

	var code string
	for _, block := range harness.ReadPage(t, "docs/guides/modelling.md").Blocks {
		if block.Language == "python" {
			code += block.Text + "\n"
		}
	}
	code = strings.NewReplacer("localhost:9876", nodes[0].Address(), "localhost:9877", nodes[1].Address()).Replace(code)
	must(t, os.WriteFile(filepath.Join(dir, "guide.py"), []byte(code), 0o600))

	output, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer output.Close()
	e := &example{exec.CommandContext(t.Context(), "python3", "-B", "testdata/recipes.py"), output.Name()}
	e.Env = append(os.Environ(), "PYTHONPATH=../../../httpapi/client/python:"+dir)
	e.Stdout, e.Stderr = output, os.Stderr
	stdin, err := e.StdinPipe()
	must(t, err)
	must(t, e.Start())

	awaitProgress := func() {
		t.Helper()
		const rounds = 40
		want := len(e.printed()) + rounds
		harness.Await(t, time.Minute, "the customers go on", func() error {
			if left := want - len(e.printed()); left > 0 {
				return fmt.Errorf("%d of %d rounds are missing", left, rounds)
			}
			return nil
		})
	}

	awaitProgress()
	must(t, nodes[2].Freeze())
	awaitProgress()
	must(t, nodes[2].Thaw())
	awaitProgress()
	nodes[0].Kill()
	awaitProgress()

	must(t, stdin.Close())
	must(t, e.Wait())
}
