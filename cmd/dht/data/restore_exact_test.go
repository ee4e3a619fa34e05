package data

import (
	"context"
	"errors"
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
	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// runAll runs command lines, which must succeed.
func runAll(t *testing.T, n *clitest.Node, lines ...string) {
	t.Helper()
	for _, line := range lines {
		expectMessages(t, n.Run(t, "", clitest.SplitArgs(line)...), cli.ExitOK)
	}
}

// expectMessages ends the test unless the command had that status, and printed all the parts on either stream.
func expectMessages(t *testing.T, got clitest.Result, status int, parts ...string) {
	t.Helper()
	if got.Status != status {
		t.Fatalf("got %+v, want status %d", got, status)
	}
	for _, part := range parts {
		if !strings.Contains(got.Stdout+got.Stderr, part) {
			t.Fatalf("got %+v, want %q", got, part)
		}
	}
}

// stateOf describes all keys of a node, apart from their versions, which it returns separately.
func stateOf(t *testing.T, n *clitest.Node) (state string, versions map[string]uint64) {
	t.Helper()
	c := client.New(n.Address)
	defer c.Close()
	var text strings.Builder
	versions = make(map[string]uint64)
	for r, err := range c.List(t.Context(), client.Listing{Values: true}) {
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&text, "%q=%q type %q, %.0f h\n", r.Key, r.Value, r.Type, r.TTL.Hours())
		versions[r.Key] = r.Version
	}
	return text.String(), versions
}

func expectState(t *testing.T, n *clitest.Node, want string) (versions map[string]uint64) {
	t.Helper()
	got, versions := stateOf(t, n)
	if got != want {
		t.Fatalf("the node has\n%swant\n%s", got, want)
	}
	return versions
}

func TestExactRestoreWritesOnlyChangedKeysAfterConfirmation(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "backup")
	runAll(t, n, "put same v", "put rewritten v", "put value v", "put type v", "put renewed v --ttl 1h", "put empty ''", "put --encoded %FE%0A v")
	runAll(t, n, "backup "+file)
	saved, _ := stateOf(t, n)
	runAll(t, n, "put rewritten v", "put value w", "put type v --type text/html", "expire renewed 5h", "del empty", "put new v", "put --encoded %FD v")
	changed, before := stateOf(t, n)

	const plan = "4 keys would be written, 2 deleted, 3 unchanged, 0 failed\n"
	n.Run(t, "", "restore", file, "--exact", "--dry-run", "--yes").Expect(t, "a dry run", cli.ExitOK, plan)
	expectMessages(t, n.Run(t, "", "restore", file, "--exact", "--dry-run", "-o", "json"), cli.ExitOK, `"to_delete": 2`, `"to_restore": 4`)
	expectMessages(t, n.Run(t, "yes\n", "restore", file, "--exact"), cli.ExitError, plan, "add --yes")
	expectMessages(t, n.RunOnTerminal(t, "no\n", "restore", file, "--exact"), cli.ExitError, plan, "stop the writers", "Revert all keys of the cluster")
	expectState(t, n, changed)

	expectMessages(t, n.RunOnTerminal(t, "yes\n", "restore", file, "--exact"), cli.ExitOK, "4 keys written, 2 deleted, 3 unchanged, 0 failed\n")
	for key, version := range expectState(t, n, saved) {
		isKept := key == "same" || key == "rewritten" || key == "\xfe\n"
		if version < before[key] || (version == before[key]) != isKept {
			t.Errorf("the version of %q went from %d to %d", key, before[key], version)
		}
	}
}

func TestWatchSeesExactRestoreAsNewWrites(t *testing.T) {
	n, file := dht.StartNode(t, nil), filepath.Join(t.TempDir(), "backup")
	runAll(t, n, "put changed old", "put deleted old", "backup "+file, "put changed new", "put deleted new", "put created new")
	_, before := stateOf(t, n)
	runAll(t, n, "del deleted")
	c := client.New(n.Address)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	awaited := map[string]bool{"put changed=old": true, "put deleted=old": true, "delete created=": true}
	isRestored := false
	for event, err := range c.Watch(ctx, client.Watching{Since: "now"}) {
		if err != nil {
			t.Fatalf("the watch has ended without %v: %v", awaited, err)
		}
		if event.Kind == record.EventSynced && !isRestored {
			runAll(t, n, "restore --exact --yes "+file)
			isRestored = true
		}
		if string(event.Value) == "old" && event.Version <= before[event.Key] {
			t.Errorf("the version of %q went from %d to %d", event.Key, before[event.Key], event.Version)
		}
		delete(awaited, fmt.Sprintf("%s %s=%s", event.Kind, event.Key, event.Value))
		if len(awaited) == 0 {
			return
		}
	}
	t.Errorf("the watch has ended without %v", awaited)
}

func TestExactRestoreRevokesLocksThatChangedSinceBackup(t *testing.T) {
	n, file := dht.StartNode(t, nil), filepath.Join(t.TempDir(), "backup")
	c := client.New(n.Address)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	acquire := func(key string) *client.Lock {
		t.Helper()
		lock, err := c.Lock(ctx, key, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return lock
	}
	former := acquire("saved")
	runAll(t, n, "backup "+file, "del saved") // as if it had expired
	current, unsaved := acquire("saved"), acquire("unsaved")

	runAll(t, n, "restore --exact --yes "+file)
	next := acquire("unsaved")
	if next.Token() <= unsaved.Token() {
		t.Errorf("the fencing token went from %v to %v", unsaved.Token(), next.Token())
	}
	for name, lock := range map[string]*client.Lock{"former": former, "current": current, "unsaved": unsaved} {
		if err := lock.Unlock(ctx); !errors.Is(err, client.ErrCondition) {
			t.Errorf("the %s holder has not lost its lock: %v", name, err)
		}
	}
}

// The address leads to another cluster by the time the user agrees, as after a change of a forwarded port.
func TestExactRestoreFailsIfClusterChangesAfterPrompt(t *testing.T) {
	asked, other := dht.StartNode(t, nil), dht.StartNode(t, nil)
	file := filepath.Join(t.TempDir(), "backup")
	runAll(t, asked, "backup "+file, "put mistake v")
	runAll(t, other, "put precious v")
	want, _ := stateOf(t, other)

	var screen clitest.Buffer
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		target := asked
		if strings.Contains(screen.String(), "Type yes") {
			target = other
		}
		r.SetURL(&url.URL{Scheme: "http", Host: target.Address})
	}})
	defer proxy.Close()
	keyboard := &term.Reader{Reader: strings.NewReader("yes\n")}
	p := &cli.Program{Commands: dht, Stdin: keyboard, Stdout: &screen, Stderr: &screen, LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(t.Context(), []string{"restore", file, "--exact", "--addr", proxy.URL})
	expectState(t, other, want)
	expectMessages(t, clitest.Result{Status: status, Stderr: screen.String()}, cli.ExitError, "the keys were counted in cluster")
}

// The target cluster has a different number of partitions, and rejects each request of the restore in turn.
func TestInterruptedExactRestoreCompletesOnRerun(t *testing.T) {
	source, n := dht.StartNode(t, nil, "--name", "source"), dht.StartNode(t, nil, "--name", "peer1", "--partitions", "3", "--missing", "404")
	runAll(t, source, "put a v", "put b v", "put c v", "put d v")
	backup := source.Run(t, "", "backup", "-").Stdout
	saved, _ := stateOf(t, source)

	var allowed atomic.Int64
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/dht/ring": // without peers, so that no request bypasses the proxy
			fmt.Fprint(w, `{"settings":{"partitions":3}}`)
		case r.URL.Path == "/db" && allowed.Add(-1) < 0:
			w.WriteHeader(http.StatusBadRequest)
		default:
			node.ServeHTTP(w, r)
		}
	}))
	defer proxy.Close()
	const requests = 5 // list, delete, list, get, put
	for i := range requests {
		runAll(t, n, "put a w", "del b", "put e v")
		allowed.Store(int64(i))
		expectMessages(t, dht.At(proxy.URL).Run(t, backup, "restore", "-", "--exact", "--yes"), cli.ExitError, "run this again")
		expectMessages(t, n.Run(t, backup, "restore", "-", "--exact", "--yes"), cli.ExitOK, "the backup is from cluster", "stop the writers")
		expectState(t, n, saved)
	}
	n.Run(t, backup, "restore", "-", "--exact").Expect(t, "with nothing to do", cli.ExitOK, "0 keys written, 0 deleted, 4 unchanged, 0 failed\n")
}

func TestExactRestoreStaysWithinThePrefixOfBackupAndToken(t *testing.T) {
	dir := t.TempDir()
	tokens, whole, part := filepath.Join(dir, "tokens"), filepath.Join(dir, "whole"), filepath.Join(dir, "part")
	admin := dht.Run(t, "", nil, "token", "admin")
	limited := dht.Run(t, "", nil, "token", "web", "read:a/", "write:a/", "read:b/")
	if err := os.WriteFile(tokens, []byte(admin.Stdout+limited.Stdout), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_TOKEN", admin.Stderr)
	n := dht.StartNode(t, nil, "--name", "peer1", "--tokens", tokens)
	runAll(t, n, "put a/1 v", "backup "+whole, "put b/1 v", "put c/1 v")
	want, _ := stateOf(t, n)

	t.Setenv("DHT_TOKEN", limited.Stderr)
	expectMessages(t, n.Run(t, "", "backup", part), cli.ExitError) // so no backup seems to cover more than its token did
	runAll(t, n, "backup --prefix a/ "+part, "put a/2 v")
	expectMessages(t, n.Run(t, "", "restore", whole, "--exact", "--yes"), cli.ExitError, "Give a prefix that you may read")
	expectMessages(t, n.Run(t, "", "restore", whole, "--exact", "--yes", "--prefix", "b/"), cli.ExitError, "0 deleted, 0 unchanged, 1 failed")
	expectMessages(t, n.Run(t, "", "restore", whole, "--exact", "--yes", "--prefix", "a/"), cli.ExitOK, "1 deleted")

	t.Setenv("DHT_TOKEN", admin.Stderr)
	runAll(t, n, "put a/2 v")
	expectMessages(t, n.RunOnTerminal(t, "yes\n", "restore", part, "--exact"), cli.ExitOK, `Revert all keys with the prefix "a/"`)
	expectState(t, n, want)
}
