package tests

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestLongMakeRunDemoEndsHealthy runs the commands that the script of make run prints.
func TestLongMakeRunDemoEndsHealthy(t *testing.T) {
	t.Parallel()
	dir, port := t.TempDir(), threeFreePorts(t)
	out, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer out.Close()
	script, err := harness.StartProcess([]string{"sh", "local/cluster.sh", harness.Program(), fmt.Sprint(port), dir}, nil, out)
	must(t, err)
	interrupt := sync.OnceFunc(func() { harness.Shell(t, fmt.Sprint("kill -TERM ", script.PID())) })
	defer interrupt()
	printed := func(words string) (text string) {
		harness.Await(t, time.Minute, "the script prints "+words, func() error {
			all, err := os.ReadFile(out.Name())
			if text = string(all); err == nil && !strings.Contains(text, words) {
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
	expectExit(t, harness.Shell(t, "set -e; trap 'kill $!; wait' EXIT\n"+strings.Join(demo, "")), exitOK, "hello", "healthy", "peer3")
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

// threeFreePorts returns the first of three free ports in a row.
func threeFreePorts(t *testing.T) int {
	isFree := func(port int) bool {
		l, err := net.Listen("tcp", fmt.Sprint("localhost:", port))
		return err == nil && l.Close() == nil
	}
	for range 100 {
		if first := harness.FreePort(t); isFree(first+1) && isFree(first+2) {
			return first
		}
	}
	t.Fatal("there are no three free ports in a row")
	return 0
}
