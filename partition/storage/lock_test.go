package storage_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage"
)

// holdEnv turns this test binary into a process that keeps the named directory open until its standard input ends.
const holdEnv = "STORAGE_TEST_HOLD"

func TestMain(m *testing.M) {
	held := os.Getenv(holdEnv)
	if held == "" {
		os.Exit(m.Run())
	}
	s, err := storage.Open(storage.Options{Dir: held})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("open")
	io.Copy(io.Discard, os.Stdin)
	if err := s.Close(); err != nil {
		os.Exit(1)
	}
}

// holdInOtherProcess starts a process that opens dir. release makes it exit, and waits for that.
func holdInOtherProcess(t *testing.T, dir string) (release func()) {
	t.Helper()
	other := exec.Command(os.Args[0])
	other.Env = append(os.Environ(), holdEnv+"="+dir)
	in, err := other.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := other.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "open\n" {
		t.Fatalf("other process: %q, %v", line, err)
	}
	return func() {
		in.Close()
		if err := other.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOpenRejectsLockedDirectory(t *testing.T) {
	refused := func(t *testing.T, o storage.Options) {
		t.Helper()
		s, err := storage.Open(o)
		if !errors.Is(err, storage.ErrLocked) {
			t.Fatalf("opened twice: %v, %v", s, err)
		}
		if !strings.Contains(err.Error(), "another dht serve runs on this directory") || !strings.Contains(err.Error(), o.Dir) {
			t.Errorf("error does not say what to do: %v", err)
		}
	}

	t.Run("in memory", func(t *testing.T) {
		fs := vfs.NewMem()
		open(t, fs)
		refused(t, options(fs))
	})

	t.Run("by this process", func(t *testing.T) {
		o := options(vfs.Default)
		o.Dir = t.TempDir()
		s, err := storage.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		refused(t, o)

		closeStore(t, s)
		if s, err = storage.Open(o); err != nil {
			t.Fatalf("after the first was closed: %v", err)
		}
		closeStore(t, s)
	})

	t.Run("by another process", func(t *testing.T) {
		o := options(vfs.Default)
		o.Dir = filepath.Join(t.TempDir(), "deep", "down")
		release := holdInOtherProcess(t, o.Dir)
		refused(t, o)

		release()
		s, err := storage.Open(o)
		if err != nil {
			t.Fatalf("after the other ended: %v", err)
		}
		closeStore(t, s)
	})
}
