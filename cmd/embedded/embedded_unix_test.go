//go:build unix

package embedded_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/cmd/embedded"
)

func countOpenFiles(t *testing.T) int {
	dir, err := os.Open("/dev/fd")
	must(t, err)
	defer dir.Close()
	open, err := dir.Readdirnames(0) // os.ReadDir fails on macOS: golang/go#80143
	must(t, err)
	return len(open)
}

func TestNodeKeepsDataAndNameAcrossRestart(t *testing.T) {
	expectNoLeak(t)
	cfg := embedded.Config{DataDir: filepath.Join(t.TempDir(), "data")}
	first := start(t, cfg)
	put(t, first, "k", "v")
	if _, err := embedded.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), cfg.DataDir) {
		t.Errorf("a second node in the directory: got %v", err)
	}
	must(t, first.Close())
	select {
	case <-first.Done():
	default:
		t.Error("Done is open after Close")
	}

	second := start(t, cfg)
	expectValue(t, second, "k", "v")
	if got, want := strings.TrimSpace(string(fetch(t, second, "/dht/peers"))), strings.ReplaceAll(first.Addr(), ":", "-"); got != want {
		t.Errorf("name after the restart: got %q, want %q", got, want)
	}
}

// The memory limit is read once per process, so the test runs in a subprocess.
func TestNodeDoesNotChangeProcessSettings(t *testing.T) {
	const variable = "DHTTEST_EMBEDS"
	if os.Getenv(variable) == "" {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), variable+"=1", "GOMEMLIMIT=1GiB")
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil || cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM || len(out) > 0 {
			t.Fatalf("got %v and %q, want a silent process that SIGTERM ends", err, out)
		}
		return
	}
	settings := func() string {
		var core, files syscall.Rlimit
		must(t, errors.Join(syscall.Getrlimit(syscall.RLIMIT_CORE, &core), syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files)))
		gcPercent := debug.SetGCPercent(100)
		debug.SetGCPercent(gcPercent)
		return fmt.Sprint(debug.SetMemoryLimit(-1), gcPercent, core, files)
	}
	before := settings()
	put(t, start(t, embedded.Config{}), "k", "v")
	if after := settings(); after != before {
		t.Fatalf("memory limit, GOGC and rlimits: got %s, want %s", after, before)
	}
	must(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	time.Sleep(time.Minute)
}

func TestRelativeDataDirSurvivesChdir(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	n := start(t, embedded.Config{DataDir: "data"})

	t.Chdir(t.TempDir())
	put(t, n, "k", "v")
	must(t, n.Close()) // which creates files

	expectValue(t, start(t, embedded.Config{DataDir: filepath.Join(home, "data")}), "k", "v")
}
