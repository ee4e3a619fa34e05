//go:build e2e

package limits_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/tests/harness"
)

// The table is larger than the memory that its import may take. The node is a fake that only counts, because a real
// one would spend most of the time.
func TestImportStreams(t *testing.T) {
	t.Parallel()
	const rows, rowBytes, maxMiB = 3000, 50_000, 95 // 150 MB within 100 MB
	cmd := exec.CommandContext(t.Context(), harness.Program(), "import", "-", "--key", "id")
	var received, peak atomic.Int64
	started := make(chan struct{})
	sink := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-started
		body, _ := io.ReadAll(r.Body) // after an error, the import lacks results and fails
		received.Add(int64(len(body)))
		peak.Store(int64(peakMiB(cmd.Process.Pid))) // the process is waiting for this response
		_, _ = io.WriteString(w, strings.Repeat(`{"status":200}`+"\n", bytes.Count(body, []byte("\n"))))
	}))
	defer sink.Close()
	cmd.Args = append(cmd.Args, "--addr", sink.URL)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	in, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	close(started)

	table, text := bufio.NewWriter(in), strings.Repeat("x", rowBytes)
	fmt.Fprint(table, "id;text\r\n")
	for i := range rows {
		fmt.Fprintf(table, "%d;%s\r\n", i, text)
	}
	_ = table.Flush() // if the import has ended early, its output says why
	in.Close()
	if err := cmd.Wait(); err != nil || out.String() != fmt.Sprintf("%d rows done, 0 failed\n", rows) || received.Load() < rows*rowBytes {
		t.Fatalf("got %v and %.1000q, and the node %d bytes", err, &out, received.Load())
	}
	t.Logf("peak: %d MiB", peak.Load())
	if peak.Load() > maxMiB && os.Getenv("DHTTEST_RACE") == "" { // the race detector multiplies it
		t.Errorf("the import took %d MiB, want at most %d", peak.Load(), maxMiB)
	}
}

// Through a pipe, zstd --long=31 asks for a window of 2 GiB, however little it compresses.
func TestImportOfLongZstdWindowUnderMemoryLimit(t *testing.T) {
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
