//go:build e2e

package docs_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestMakeRunDemoEndsHealthy runs the commands that "make run" suggests to the user.
func TestMakeRunDemoEndsHealthy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	port := consecutivePorts(t)[0]
	out, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer out.Close()
	script, err := harness.StartProcess([]string{"sh", "../../local/cluster.sh", harness.Program(), fmt.Sprint(port), dir}, nil, out)
	must(t, err)
	interrupt := sync.OnceFunc(func() { harness.Shell(t, fmt.Sprint("kill -TERM ", script.PID())) })
	defer interrupt()

	printed := func(words string) (text string) {
		harness.Await(t, time.Minute, "the script prints "+words, func() error {
			all, err := os.ReadFile(out.Name())
			text = string(all)
			if err == nil && !strings.Contains(text, words) {
				err = errors.New(text)
			}
			return err
		})
		return text
	}

	var demo []string
	for line := range strings.Lines(printed("Ctrl-C")) {
		if strings.HasPrefix(line, "  ") {
			demo = append(demo, line)
		}
	}
	harness.ExpectExit(t, harness.Shell(t, "set -e; trap 'kill $!; wait' EXIT\n"+strings.Join(demo, "")), harness.ExitOK, "hello", "healthy", "peer3")

	interrupt()
	printed("stopped")
	for p := port; p < port+3; p++ {
		if _, err := harness.NewClient(fmt.Sprint("localhost:", p)).Do("GET", "/healthz", nil); err == nil {
			t.Errorf("a node still runs on port %d", p)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*.pid")); len(left) > 0 {
		t.Errorf("pid files are left: %v", left)
	}
}

// Ports in a row come from below the range of harness.FreePort. That reserves single ports, so a parallel test could
// be given the neighbours.
const firstBlockPort, portBlocks = 10_000, 600

// Blocks are handed out in turn. The random start separates test processes that share a machine.
var (
	firstPortBlock = rand.IntN(portBlocks)
	usedPortBlocks atomic.Int32
)

// consecutivePorts returns three free ports in a row, as make run needs them. No other test gets them.
func consecutivePorts(t *testing.T) [3]int {
	t.Helper()
	isFree := func(port int) bool {
		l, err := net.Listen("tcp", fmt.Sprintf("localhost:%d", port))
		return err == nil && l.Close() == nil
	}
	for range portBlocks {
		port := firstBlockPort + 3*((firstPortBlock+int(usedPortBlocks.Add(1)))%portBlocks)
		if isFree(port) && isFree(port+1) && isFree(port+2) {
			return [3]int{port, port + 1, port + 2}
		}
	}
	t.Fatal("no three free ports in a row")
	return [3]int{}
}
