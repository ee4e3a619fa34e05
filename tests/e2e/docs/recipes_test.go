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

// recipeScript returns the command for a script in testdata, which can import the Python code of two guides, and the
// programs of docs/examples.
func recipeScript(t *testing.T, nodes []*harness.Node, script string) *exec.Cmd {
	t.Helper()
	harness.Need(t, "python3")
	dir := t.TempDir()
	addresses := strings.NewReplacer("localhost:9876", nodes[0].Address(), "localhost:9877", nodes[1].Address())

	for module, page := range map[string]string{"guide.py": "docs/guides/modelling.md", "counters.py": "docs/guides/counters.md"} {
		var code string
		for _, block := range harness.ReadPage(t, page).Blocks {
			if block.Language == "python" {
				code += block.Text + "\n"
			}
		}
		must(t, os.WriteFile(filepath.Join(dir, module), []byte(addresses.Replace(code)), 0o600))
	}

	cmd := exec.CommandContext(t.Context(), "python3", "-B", filepath.Join("testdata", script))
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../../httpapi/client/python:../../../docs/examples:"+dir,
		"DHT_ADDR="+nodes[0].Address()+","+nodes[1].Address())
	return cmd
}

// With -v, this also prints how many jobs a second the queue's workers do.
func TestGuideRecipesHandleEdgeCases(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "16")
	must(t, nodes[0].Put("accounts/anna", "70")) // as the README leaves it

	cmd := recipeScript(t, nodes, "recipes_test.py")
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Run())
}

func TestRecipesSurviveFreezeAndKill(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "16")

	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must(t, err)
	defer output.Close()
	e := &example{recipeScript(t, nodes, "recipes.py"), output.Name()}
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
