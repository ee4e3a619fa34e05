//go:build e2e

package compat_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"pipelinedht/tests/e2e/compat/multiread"
	"pipelinedht/tests/harness"
)

// ndjsonOnlyLevel is the feature level of the last release without raw values.
const ndjsonOnlyLevel = 11

func startWithLargestValues(t *testing.T, program string) *harness.Node {
	t.Helper()
	return harness.StartSpec(t, harness.Spec{Name: "peer1", Program: program, Args: []string{"--partitions", "4", "--max-value", "32MiB"}})
}

func TestMultiKeyReadsAreTheSameWithRawValuesAndNDJSON(t *testing.T) {
	for name, program := range map[string]string{"raw": "", "NDJSON": buildRelease(t, ndjsonOnlyLevel)} {
		t.Run(name, func(t *testing.T) {
			n := startWithLargestValues(t, program)
			must(t, multiread.Check(t.Context(), n.Address(), n.Address(), 32<<20))
		})
	}
}

func TestMultiKeyReadsWorkWithClientThatLacksRawValues(t *testing.T) {
	run := func(program string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s %q: %v\n%s", program, args, err, out)
		}
	}

	// Build the check inside the release's source tree, so that it uses that release's client.
	source := t.TempDir()
	archive, program := filepath.Join(source, "release.tar"), filepath.Join(source, "check")
	run("git", "-C", "../../..", "archive", "-o", archive, harness.Releases(t)[ndjsonOnlyLevel-1])
	run("tar", "-xf", archive, "-C", source)
	must(t, os.CopyFS(filepath.Join(source, "tests/e2e/compat/multiread"), os.DirFS("multiread")))
	must(t, os.CopyFS(filepath.Join(source, "multiread"), os.DirFS("testdata/multiread")))
	run("go", "-C", source, "build", "-o", program, "./multiread")

	run(program, startWithLargestValues(t, "").Address())
}
