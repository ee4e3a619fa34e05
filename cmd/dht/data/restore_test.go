package data

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/tests/harness"
)

func TestRestoreHonoursPrefixOverwriteAndDryRun(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	file := filepath.Join(t.TempDir(), "backup")
	put := func(value string, keys ...string) {
		for _, key := range keys {
			n.Run(t, value, "put", key).Expect(t, "put "+key, cli.ExitOK, "")
		}
	}

	expect := func(values ...string) {
		t.Helper()
		for i, key := range []string{"a/1", "a/2", "b"} {
			if got := n.Run(t, "", "get", key); got.Stdout != values[i] {
				t.Errorf("%s: got %q, want %q", key, got.Stdout, values[i])
			}
		}
	}

	put("old", "a/1", "a/2", "b")
	if got := n.Run(t, "", "backup", file); got.Status != cli.ExitOK || !strings.HasPrefix(got.Stdout, "3 keys in "+file) || got.Stderr != "" {
		t.Errorf("backup: got %+v", got)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("the backup has mode %v, %v", info.Mode(), err)
	}

	put("new", "a/1")
	n.Run(t, "", "del", "a/2").Expect(t, "del", cli.ExitOK, "")
	n.Run(t, "", "del", "b").Expect(t, "del", cli.ExitOK, "")

	dryRun := func(want string, args ...string) {
		t.Helper()
		n.Run(t, "", append([]string{"restore", "--dry-run", file}, args...)...).Expect(t, "dry run", cli.ExitOK, want+" failed\n")
	}
	dryRun("2 keys would be written; of the others 0 are as in the backup, 1 has a later value, 0")
	dryRun("3 keys would be written; of the others 0 are as in the backup, 0 have a later value, 0", "--overwrite")
	expect("new", "", "")

	n.Run(t, "", "restore", "--encoded", "--prefix", "%61/", file).Expect(t, "restore", cli.ExitOK, "1 key is now as in the backup, 1 has a later value, 0 failed\n")
	expect("new", "old", "")
	dryRun("1 key would be written; of the others 1 is as in the backup, 1 has a later value, 0")
	n.Run(t, "", "restore", "--overwrite", file).Expect(t, "restore", cli.ExitOK, "3 keys are now as in the backup, 0 have a later value, 0 failed\n")
	expect("old", "old", "old")

	n.Run(t, "", "backup", "--addr", harness.DeadAddress(t), file).Expect(t, "backup of no node", cli.ExitError, "")
	if all, err := os.ReadDir(filepath.Dir(file)); err != nil || len(all) != 1 {
		t.Errorf("beside the backup there is something: %v, %v", all, err)
	}
	if got := n.Run(t, "", "restore", "--check", file, "--addr", harness.DeadAddress(t)); got.Status != cli.ExitOK || !strings.HasSuffix(got.Stdout, ": 3 keys\n") {
		t.Errorf("check of the file that stayed: got %+v", got)
	}
}

// Release 0.1.0 accepted longer keys than are allowed for new values today.
func TestRestoreAndImportAcceptLongLegacyKeys(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "2")
	key := strings.Repeat("k", 5000)
	line := func(value, etag string) string {
		return `{"op":"restore","key":"` + key + `","value":"` + value + `","etag":"` + etag + "\"}\n"
	}
	n.Run(t, line("old", "1797000000000000"), "import", "-").Expect(t, "import", cli.ExitOK, "1 line done, 0 failed\n")
	backup, exported := filepath.Join(t.TempDir(), "backup"), n.Run(t, "", "export").Stdout
	n.Run(t, "", "backup", backup)
	n.Run(t, line("new", "1797000000000001"), "import", "-").Expect(t, "import", cli.ExitOK, "1 line done, 0 failed\n")
	n.Run(t, "", "restore", "--overwrite", backup).Expect(t, "restore", cli.ExitOK, "1 key is now as in the backup, 0 have a later value, 0 failed\n")
	n.Run(t, "", "get", key).Expect(t, "get", cli.ExitOK, "old")
	n.Run(t, exported, "import", "-").Expect(t, "import of an export", cli.ExitOK, "1 line done, 0 failed\n")
	if got := n.Run(t, "", "get", key+"l"); got.Status != cli.ExitNotFound || len(got.Stderr) > 200 {
		t.Errorf("a long key that is missing: got exit status %d and %d bytes", got.Status, len(got.Stderr))
	}
}

func TestRestoreDoesNotTreatKeyFlagAsPrefix(t *testing.T) {
	n, dir := dht.StartNode(t, nil, "--missing", "404"), t.TempDir()
	restore := func(flags string) clitest.Result { return n.Run(t, "", clitest.SplitArgs("restore "+dir+" "+flags)...) }
	runAll(t, n, "put u/7 old", "put u/70 old", "backup --prefix u/ "+dir, "del u/70", "put u/71 new", "put u/80 new", "put u new")
	want, _ := stateOf(t, n)

	for _, mode := range []string{"", "--overwrite", "--exact --yes"} {
		runAll(t, n, "del u/7")
		expectMessages(t, restore("--key u/7 --dry-run "+mode), cli.ExitOK, "would write u/7\n", "1 key would be written")
		expectMessages(t, restore("--encoded --key u/%37 "+mode), cli.ExitOK)
		expectMessages(t, restore("--key u "+mode), cli.ExitError, "has only the keys")
		expectMessages(t, restore("--key= "+mode), cli.ExitUsage, "is empty")
		expectMessages(t, restore("--key u/7 --key u/70 "+mode), cli.ExitUsage, "one key")
		expectState(t, n, want)
	}

	runAll(t, n, "put u/8 new")
	expectMessages(t, restore("--key u/8"), cli.ExitError, `has no key "u/8"`)
	expectMessages(t, restore("--key u/8 --exact --dry-run"), cli.ExitOK, "would delete u/8\n")
	expectMessages(t, restore("--key u/8 --exact --yes"), cli.ExitOK, "1 deleted")
	expectState(t, n, want)
}

func TestRestoreCountsExpiredKeys(t *testing.T) {
	var backup strings.Builder
	file, err := backupfile.NewWriter(&backup)
	if err != nil {
		t.Fatal(err)
	}
	saved := time.Now().Add(-time.Hour)
	file.WriteMarker(&backupfile.Marker{Event: "backup", Format: 1, Partitions: 1, Time: &saved})
	file.WriteMarker(&backupfile.Marker{Event: "snapshot", Partition: new(0), Time: &saved})
	fmt.Fprintln(file, `{"key":"kept","value":"v","etag":"7"}`)
	fmt.Fprintln(file, `{"key":"session","value":"v","etag":"7","ttl":60}`)
	if err := file.Finish(2); err != nil {
		t.Fatal(err)
	}
	n := dht.StartNode(t, nil)

	for flags, want := range map[string]string{
		"":              "1 key is now as in the backup, 0 have a later value, 0 failed; 1 left out as expired\n",
		"-o json":       `"expired": 1`,
		"--dry-run":     "would leave out the expired session\n",
		"--exact --yes": "0 failed; 1 left out as expired\n",
	} {
		n.Run(t, "", "del", "kept")
		expectMessages(t, n.Run(t, backup.String(), clitest.SplitArgs("restore - "+flags)...), cli.ExitOK, want)
		if got := n.Run(t, backup.String(), clitest.SplitArgs("restore - --prefix session "+flags)...); strings.Contains(got.Stderr, "has no key") {
			t.Errorf("%s: got %q, want no warning, because the backup has the expired key", flags, got.Stderr)
		}
	}
}

// interceptBatches returns a node with one partition behind a proxy, which calls before with the body of each batch.
func interceptBatches(t *testing.T, n *clitest.Node, before func(body []byte)) *clitest.Node {
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" { // without peers, so that no request bypasses the proxy
			fmt.Fprint(w, `{"settings":{"partitions":1}}`)
			return
		}
		if r.URL.Path == "/dht/clock" { // so that batches have no deadline
			http.NotFound(w, r)
			return
		}
		if r.Method == http.MethodPost {
			body, _ := io.ReadAll(r.Body)
			before(body)
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		node.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return dht.At(proxy.URL)
}

func TestSecondRestoreSendsOnlyWhatTheClusterLacks(t *testing.T) {
	const keys = 12_000 // more than a page of a listing
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	var lines strings.Builder
	for i := range keys {
		fmt.Fprintf(&lines, `{"key":"k%05d","value":"%0100[1]d"}`+"\n", i)
	}
	expectMessages(t, n.Run(t, lines.String(), "import", "-"), cli.ExitOK)
	runAll(t, n, "backup "+dir, "put k05000 later", "put k05000x new")
	want, _ := stateOf(t, n)
	runAll(t, n, "del k07000", "del -r k119 --yes")
	var sent atomic.Int64
	proxy := interceptBatches(t, n, func(body []byte) { sent.Add(int64(bytes.Count(body, []byte("\n")))) })

	expectMessages(t, proxy.Run(t, "", "restore", dir, "--dry-run"), cli.ExitOK, "101 keys would be written", "would write ...")
	expectMessages(t, proxy.Run(t, "", "restore", dir), cli.ExitOK, "11999 keys are now as in the backup, 1 has a later value")
	expectState(t, n, want)
	if got := sent.Swap(0); got > keys/10 {
		t.Errorf("%d of %d keys were sent", got, keys)
	}

	runAll(t, proxy, "restore --overwrite "+dir)
	if got := sent.Load(); got != keys {
		t.Errorf("--overwrite has sent %d of %d keys", got, keys)
	}
}

func TestRetentionKeepsChainDuringRestore(t *testing.T) {
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	runAll(t, n, "put k old", "backup "+dir)
	want, _ := stateOf(t, n)
	runAll(t, n, "put k new", "put extra new")
	time.Sleep(1100 * time.Millisecond) // the shortest --keep
	expire := func() clitest.Result { return n.Run(t, "", "backup", dir, "--full", "--keep", "1s") }
	expireOnce := sync.OnceValue(expire)

	runAll(t, interceptBatches(t, n, func([]byte) { expireOnce() }), "restore --exact --yes "+dir)

	expectState(t, n, want)
	expectMessages(t, expireOnce(), cli.ExitOK)
	expectMessages(t, expire(), cli.ExitOK, "old point")
}

func TestRestoreOverwritesValuesRestoredFromOlderBackup(t *testing.T) {
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	spare := dht.StartNode(t, nil, "--partitions", "1")
	runAll(t, n, "put a "+strings.Repeat("v", 32<<10)) // so that the versions of later keys are compared

	for _, value := range []string{"old", "new"} {
		runAll(t, n, "put k "+value, "backup "+dir)
		runAll(t, spare, "restore "+dir)
	}

	expectMessages(t, spare.Run(t, "", "get", "k"), cli.ExitOK, "new")
}

func TestRestoreKeepsRenewedTTLsWithWarning(t *testing.T) {
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	spare := dht.StartNode(t, nil, "--partitions", "1")
	runAll(t, n, "put m "+strings.Repeat("v", 32<<10)) // the keys before it are read, and those after it are listed
	for _, p := range []string{"a/", "z/"} {
		runAll(t, n, "put "+p+"longer v --ttl 1h", "put "+p+"permanent v --ttl 1h", "put "+p+"expiring v", "put "+p+"same v")
	}
	runAll(t, n, "backup "+dir)
	runAll(t, spare, "restore "+dir)

	for _, p := range []string{"a/", "z/"} {
		runAll(t, n, "expire "+p+"longer 2h", "expire "+p+"permanent none", "expire "+p+"expiring 1h")
	}
	runAll(t, n, "backup "+dir)
	restore := func(flags string) clitest.Result {
		return spare.Run(t, "", clitest.SplitArgs("restore "+dir+" "+flags)...)
	}

	expectMessages(t, restore(""), cli.ExitOK, "3 keys are now as in the backup", "6 left with another TTL", "--overwrite or --exact")
	expectMessages(t, restore("--dry-run -o json"), cli.ExitOK, `"other_ttl": 6`, `"there": 3`, `"to_restore": 0`)
	expectMessages(t, restore("--exact --yes"), cli.ExitOK, "6 keys written")
}
