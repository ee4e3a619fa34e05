//go:build e2e

package limits_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// The CSV input is larger than the memory that the import may use. The test needs a real node, because only then does
// the import send concurrent requests.
func TestImportOfLargeCSVUsesBoundedMemory(t *testing.T) {
	t.Parallel()
	const rows, rowBytes, maxMiB = 3000, 50_000, 95 // 150 MB within 100 MB
	n := harness.Start(t, "peer1", "--partitions", "4")
	cmd := exec.CommandContext(t.Context(), harness.Program(), "import", "-", "--key", "id", "--addr", n.Address())
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	in, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())

	table, text := bufio.NewWriter(in), strings.Repeat("x", rowBytes)
	fmt.Fprint(table, "id;text\r\n")
	for i := range rows {
		fmt.Fprintf(table, "%d;%s\r\n", i, text)
	}
	_ = table.Flush()                // if the import has ended early, its output says why
	peak := peakMiB(cmd.Process.Pid) // it has read all that the pipe does not hold
	in.Close()

	if err := cmd.Wait(); err != nil || out.String() != fmt.Sprintf("%d rows done, 0 failed\n", rows) {
		t.Fatalf("got %v and %.1000q", err, &out)
	}
	if last, _, err := n.Get(fmt.Sprint(rows - 1)); !strings.Contains(last, text) {
		t.Errorf("the last row: got %d bytes, %v", len(last), err)
	}
	t.Logf("peak: %d MiB", peak)
	if peak > maxMiB && os.Getenv("DHTTEST_RACE") == "" { // the race detector multiplies it
		t.Errorf("the import took %d MiB, want at most %d", peak, maxMiB)
	}
}

// When it reads from a pipe, zstd --long=31 declares a 2 GiB window, even for tiny input.
func TestImportAcceptsLargeZstdWindowUnderMemoryLimit(t *testing.T) {
	t.Parallel()
	limit := "409600" // KiB
	if os.Getenv("DHTTEST_RACE") != "" {
		limit = "unlimited" // the race detector maps far more
	}

	const frame = `\050\265\057\375\000\250\031\000\000A=1`
	r := harness.Shell(t, `ulimit -d "$1" && printf "$2" | "$0" import - --dry-run`, limit, frame)

	if r.Exit != 0 || !strings.Contains(r.Stdout, "A\t1") {
		t.Errorf("got status %d, %q and %.300q", r.Exit, r.Stdout, r.Stderr)
	}
}
