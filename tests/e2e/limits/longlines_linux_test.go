//go:build e2e

package limits_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/tests/harness"
)

const (
	memoryLimit = "GOMEMLIMIT=256MiB"
	// maxResidentMiB allows for the program's code, which that limit does not count.
	maxResidentMiB = 300
	overTheLimit   = "longer than the limit of 193 MiB"
)

// expectLongLineRejected runs a command with the output of write as its stdin. The command must fail with want, and
// stay within its memory limit.
func expectLongLineRejected(t *testing.T, want string, write func(io.Writer), line ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = append(os.Environ(), memoryLimit)
	in, err := cmd.StdinPipe()
	must(t, err)
	go func() {
		write(in)
		in.Close()
	}()
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	must(t, cmd.Start())
	peak := 0
	for now := peakMiB(cmd.Process.Pid); now > 0; now = peakMiB(cmd.Process.Pid) {
		peak = now
		time.Sleep(2 * time.Millisecond)
	}
	if err := cmd.Wait(); err == nil || !strings.Contains(out.String(), want) || out.Len() > 2000 {
		t.Errorf("%s: got %v and %.2000s, want an error with %q", line[1:], err, &out, want)
	}
	checkPeak(t, strings.Join(line[1:], " "), peak)
}

var peakLine = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// peakMiB returns the peak resident size of a process, or 0 if it has exited. The figure from wait4 would include
// the memory of the test process, from before the exec.
func peakMiB(pid int) int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	found := peakLine.FindSubmatch(status)
	if found == nil {
		return 0
	}
	kiB, _ := strconv.Atoi(string(found[1]))
	return kiB>>10 + 1
}

func checkPeak(t *testing.T, what string, peak int) {
	t.Helper()
	t.Logf("%s: %d MiB", what, peak)
	if peak > maxResidentMiB && os.Getenv("DHTTEST_RACE") == "" { // the race detector multiplies it
		t.Errorf("%s took %d MiB, want at most %d", what, peak, maxResidentMiB)
	}
}

func TestImportAndRestoreRejectUnboundedLine(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	records := func(w io.Writer) { harness.WriteLongLine(w, `{"key":"first","value":"v"}`+"\n"+`{"key":"k","value":"`) }
	expectLongLineRejected(t, "line 2: the line is "+overTheLimit, records, harness.Program(), "import", "-", "--addr", n.Address())
	harness.ExpectOutput(t, n, "v", "get", "first")
	longKey := func(w io.Writer) { _, _ = io.WriteString(w, `{"key64":"`+strings.Repeat("A", 35<<20)+`","value":"v"}`) }
	expectLongLineRejected(t, "line 1: the key or value is larger than 32 MiB", longKey, harness.Program(), "import", "-", "--addr", n.Address())
	backup := func(w io.Writer) {
		z, _ := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest)) // fails only for wrong options
		harness.WriteLongLine(z, `{"event":"backup","format":1,"partitions":1,"time":"2026-12-23T16:40:00Z"}`+"\n")
		z.Close()
	}
	expectLongLineRejected(t, overTheLimit, backup, harness.Program(), "restore", "--check", "-")
	// restore spools a pipe to a file, which ulimit caps at 1 MiB here.
	expectLongLineRejected(t, "not a complete backup", records, "sh", "-c", `ulimit -f 2048; exec "$0" restore -`, harness.Program())
}

func TestCLIRejectsUnboundedResponse(t *testing.T) {
	t.Parallel()
	address := harness.ServeLongLines(t)
	oneRecord := func(w io.Writer) { _, _ = io.WriteString(w, `{"key":"k","value":"v"}`) }
	for _, line := range []string{"get k", "add k", "del k", "keys", "keys --local", "watch", "status", "backup - --consistent=false", "import -"} {
		expectLongLineRejected(t, overTheLimit, oneRecord, append([]string{harness.Program(), "--addr", address}, strings.Fields(line)...)...)
	}
}

func TestBatchRejectsUnboundedLine(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Args: []string{"--max-value", "32MiB"}, Env: []string{memoryLimit}})
	c, err := net.Dial("tcp", n.Address())
	must(t, err)
	defer c.Close()
	must(t, c.SetDeadline(time.Now().Add(time.Minute)))
	fmt.Fprint(c, "POST /db HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n")
	go harness.WriteLongLine(httputil.NewChunkedWriter(c), `{"key":"k","value":"`)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	must(t, err)
	results := bufio.NewReader(resp.Body)
	for _, want := range []string{`^\{"status":413,"line":1,`, `^\{"status":413,"ended":true,.*line 1 is ` + overTheLimit} {
		if got, err := results.ReadString('\n'); !regexp.MustCompile(want).MatchString(got) {
			t.Fatalf("got %q, %v, want %s", got, err, want)
		}
	}
	checkPeak(t, "the node", peakMiB(n.PID()))
}

// TestLineLimitAdmitsLargestRecord imports and restores the largest value with every byte escaped. Each
// command needs a CPU for many seconds, so the test is not parallel.
func TestLineLimitAdmitsLargestRecord(t *testing.T) {
	n := harness.Start(t, "peer1", "--max-value", "32MiB", "--partitions", "1")
	key := strings.Repeat(`\u0001`, 4096)
	line := `{"key":"` + key + `","value":"` + strings.Repeat(`\u0001`, 32<<20) + `"}`
	if r := harness.Exec(t, line, "import", "-", "--addr", n.Address()); r.Exit != harness.ExitOK {
		t.Fatalf("import: %+v", r)
	}
	if r := harness.Shell(t, `"$0" backup - --addr "$1" | "$0" restore - --overwrite --addr "$1"`, n.Address()); r.Exit != harness.ExitOK {
		t.Errorf("backup and restore: %+v", r)
	}
	value, _, err := n.Get(strings.Repeat("\x01", 4096))
	if err != nil || value != strings.Repeat("\x01", 32<<20) {
		t.Errorf("got %d bytes, %v", len(value), err)
	}
}
