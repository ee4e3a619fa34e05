package data

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

func TestBackupRejectsInvalidFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	n := dht.At(harness.DeadAddress(t))
	for line, want := range map[string]string{
		"new --every 1m":     "end the name of a new directory with a slash",
		"new --keep 7d":      "--keep needs a repository",
		"- --full":           "--full needs a repository",
		"new/ --every 999ms": "give 1s or more",
		"new/ --every 0":     "give 1s or more",
		"new/ --keep 0":      "omit the flag to keep all restore points",
		"new/ --keep 7":      "give a unit",
		"new/ --keep 6M":     "m means minutes",
		"s3:bucket/path/":    "s3://",
		"me@store:/backups/": "start a local path with ./",
		"- -o json":          "the backup itself goes to standard output",
		"gs://bucket/path/":  "s3://",
	} {
		got := n.Run(t, "", clitest.SplitArgs("backup "+line)...)
		if got.Status == cli.ExitOK || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: got %+v, want an error with %q", line, got, want)
		}
	}
	if left, _ := os.ReadDir("."); len(left) > 0 {
		t.Errorf("the commands have left %v", left)
	}
}

// Otherwise a prefix backup would mask that backups of the whole cluster have stopped.
func TestPrefixBackupIsNotRecordedInStatus(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil)
	var records atomic.Int64
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/last-backup" {
			records.Add(1)
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	for flags, want := range map[string]bool{"": true, " --prefix a": false} {
		runAll(t, dht.At(proxy.URL), "backup "+t.TempDir()+flags)
		isRecorded := records.Swap(0) > 0
		if isRecorded != want {
			t.Errorf("backup DIR%s: recorded is %v, want %v", flags, isRecorded, want)
		}
	}
}

// lineWriter calls a function with each line that a command prints.
type lineWriter func(line []byte)

func (w lineWriter) Write(line []byte) (int, error) {
	w(line)
	return len(line), nil
}

func TestContinuousBackupRetriesFailuresAndExitsOnLockLoss(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil), t.TempDir()
	for key := range strings.SplitSeq("abcdefgh", "") {
		n.Run(t, "", "put", key, "1").Expect(t, "put", cli.ExitOK, "")
	}

	var isUp atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isUp.Load() {
			http.Error(w, "not now", http.StatusForbidden)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	var kinds string
	onPoint := func(line []byte) {
		var point struct{ Kind string }
		if err := json.Unmarshal(line, &point); err != nil {
			t.Error(err)
		}
		kinds += point.Kind + " "
		if second := n.Run(t, "", "backup", dir, "--full"); !strings.Contains(second.Stderr, "writing to this repository: stop that backup") {
			t.Errorf("a second writer: %+v", second)
		}

		if kinds == "full " {
			n.Run(t, "", "del", "a").Expect(t, "del", cli.ExitOK, "")
		} else {
			os.Remove(filepath.Join(dir, ".lock"))
		}
	}

	var messages clitest.Buffer
	onMessage := func(line []byte) {
		messages.Write(line)
		isUp.Store(true)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p := &cli.Program{Commands: dht, Stdout: lineWriter(onPoint), Stderr: lineWriter(onMessage), LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(ctx, []string{"backup", dir, "--every", "1s", "--full", "-o", "json", "--addr", proxy.URL})
	for _, want := range []string{"trying again in 1s: not now", "has lost the repository's lock"} {
		if status != cli.ExitError || kinds != "full increment " || !strings.Contains(messages.String(), want) {
			t.Errorf("got exit status %d, the points %q and %q, want %q", status, kinds, &messages, want)
		}
	}

	n.Run(t, "", "restore", dir).Expect(t, "restore", cli.ExitOK, "7 keys are now as in the backup, 0 have a later value, 0 failed\n")

	if got := n.Run(t, "", "backup", dir, "--every", "1s", "--prefix", "a", "--timeout", "1m"); !strings.HasPrefix(got.Stderr, "dht: nothing was added") {
		t.Errorf("another prefix: %+v", got)
	}
	if got := n.Run(t, "", "backup", dir, "--full", "--keep", "1ms"); !strings.HasSuffix(got.Stdout, "; deleted 2 old points\n") {
		t.Errorf("--keep: %+v", got)
	}
}

func TestContinuousBackupReplacesCorruptChain(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil), t.TempDir()
	for i := range 30 { // so that the chain does not end by its size
		runAll(t, n, fmt.Sprintf("put k%d %s", i, rand.Text()))
	}
	runAll(t, n, "backup "+dir)

	full, _ := filepath.Glob(filepath.Join(dir, "*", "*.zst"))
	data, err := os.ReadFile(full[0])
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)/2] ^= 1
	if err := os.WriteFile(full[0], data, 0o600); err != nil {
		t.Fatal(err)
	}

	expectMessages(t, serveUntilFullPoint(t, n, dir), cli.ExitOK, "is corrupt")
	runAll(t, n, "restore --check --at 0s "+dir)
}

// serveUntilFullPoint runs dht backup --every, and returns its exit status and messages.
func serveUntilFullPoint(t *testing.T, n *clitest.Node, dir string) clitest.Result {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	onPoint := func(line []byte) {
		if strings.Contains(string(line), " full: ") {
			stop()
		}
	}
	var messages clitest.Buffer
	p := &cli.Program{Commands: dht, Stdout: lineWriter(onPoint), Stderr: &messages, LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(ctx, []string{"backup", dir, "--every", "1s", "--addr", n.Address})

	return clitest.Result{Status: status, Stderr: messages.String()}
}
