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
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestBackupWithoutTerminalReplacesOnlyItsPredecessor(t *testing.T) {
	t.Parallel()
	n, empty := dht.StartNode(t, nil, "--name", "peer1"), dht.StartNode(t, nil, "--name", "new")
	runAll(t, n, "put users/1 v", "put z v")
	backUp := func(n *clitest.Node, args string) clitest.Result { // without a cut, which nodes allow only once a second
		return n.Run(t, "", clitest.SplitArgs("backup --consistent=false "+args)...)
	}
	all, users := backUp(n, "-").Stdout, backUp(n, "- --prefix users/").Stdout

	for name, c := range map[string]struct {
		former  string
		node    *clitest.Node
		flags   string
		refusal string // "" if the file is replaced
	}{
		"an empty file":           {"", n, "", ""},
		"its predecessor":         {all, n, "", ""},
		"a truncated predecessor": {users[:len(users)-5], n, "--prefix users/", ""},
		"a narrower backup":       {users, n, "--prefix u", ""},
		"another cluster":         {all, empty, "", "is a backup of another cluster"},
		"a table":                 {"id,name\n1,Ada\n", n, "", "is not a backup"},
		"a wider backup":          {all, n, "--prefix users/", "with keys outside this prefix"},
		"with --yes":              {all, empty, "--yes", ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "nightly")
			if err := os.WriteFile(file, []byte(c.former), 0o600); err != nil {
				t.Fatal(err)
			}

			got := backUp(c.node, file+" "+c.flags)
			if c.refusal == "" {
				expectMessages(t, got, cli.ExitOK)
				runAll(t, n, "restore --check "+file)
				return
			}
			expectMessages(t, got, cli.ExitError, c.refusal, "--yes")
			if kept, err := os.ReadFile(file); string(kept) != c.former {
				t.Errorf("the file has changed: %v", err)
			}
		})
	}
}

// proxyWithLoss returns a proxy for n, whose ring says that an operator has given up a partition. If isLate, the ring says so
// only once a backup has asked for data.
func proxyWithLoss(t *testing.T, n *clitest.Node, isLate bool) *clitest.Node {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	server := httptest.NewUnstartedServer(proxy)
	t.Cleanup(server.Close)

	var isLost atomic.Bool
	isLost.Store(!isLate)
	proxy.ModifyResponse = func(resp *http.Response) error {
		if path := resp.Request.URL.Path; path == "/dht/backup" || path == "/db" {
			isLost.Store(true)
		}
		if resp.Request.URL.Path != "/dht/ring" {
			return nil
		}

		body, err := io.ReadAll(resp.Body)
		ring := regexp.MustCompile(`"address":"[^"]*"`).ReplaceAllString(string(body), `"address":"`+server.Listener.Addr().String()+`"`)
		if isLost.Load() {
			ring = strings.Replace(ring, `"primary":`, `"reset_at":7,"primary":`, 1)
		}
		resp.Body = io.NopCloser(strings.NewReader(ring))
		resp.Header.Del("Content-Length")
		resp.Header.Del("DHT-Length")
		return err
	}
	server.Start()
	return dht.At(server.URL)
}

// A backup waits up to a minute for a partition whose nodes are down, and goes on once an operator gives it up.
func TestBackupDoesNotReplaceFileIfDataIsGivenUpWhileItWaits(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	for _, flag := range []string{"--consistent=true", "--consistent=false"} {
		args := []string{"backup", flag, filepath.Join(t.TempDir(), "nightly")}
		expectMessages(t, n.Run(t, "", args...), cli.ExitOK)

		expectMessages(t, proxyWithLoss(t, n, true).Run(t, "", args...), cli.ExitError, "has given up since")
	}
}

func TestBackupDoesNotReplaceFileFromBeforeLossOfData(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	afterLoss := proxyWithLoss(t, n, false)
	args := []string{"backup", "--consistent=false", filepath.Join(t.TempDir(), "nightly")}
	expectMessages(t, n.Run(t, "", args...), cli.ExitOK)

	for range 2 {
		expectMessages(t, afterLoss.Run(t, "", args...), cli.ExitError, "has given up since", "--yes")
	}
	expectMessages(t, afterLoss.Run(t, "", append(args, "--yes")...), cli.ExitOK)
	expectMessages(t, afterLoss.Run(t, "", args...), cli.ExitOK)
}

func TestBackupKeepsFileOfEarlierReleaseInsteadOfRefusingAfterLoss(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	file := filepath.Join(t.TempDir(), "monday")
	args := []string{"backup", "--consistent=false", file}
	expectMessages(t, n.Run(t, "", args...), cli.ExitOK)
	header, err := readBackupHeader(file)
	if err != nil {
		t.Fatal(err)
	}
	encoder, _ := zstd.NewWriter(nil)
	earlier := encoder.EncodeAll(fmt.Appendf(nil, `{"event":"backup","format":1,"cluster":%q,"partitions":4,"time":"2026-12-23T16:40:00Z"}`+"\n",
		header.Cluster), nil)
	if err := os.WriteFile(file, earlier, 0o600); err != nil {
		t.Fatal(err)
	}

	afterLoss := proxyWithLoss(t, n, false)
	expectMessages(t, afterLoss.Run(t, "", args...), cli.ExitOK, "kept as", "monday.kept")
	if got := afterLoss.Run(t, "", args...); got.Status != cli.ExitOK || got.Stderr != "" {
		t.Errorf("the next backup: got %+v, want a silent success", got)
	}
	if kept, err := os.ReadFile(file + ".kept"); !bytes.Equal(kept, earlier) {
		t.Errorf("got %q, %v, want the earlier backup", kept, err)
	}
}

func TestBackupNamesWayOutIfProxyBlocksItsPath(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	runAll(t, n, "put k v")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})

	for _, status := range []int{http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				http.Error(w, "blocked", status)
				return
			}
			proxy.ServeHTTP(w, r)
		}))
		defer server.Close()

		file := filepath.Join(t.TempDir(), "nightly")
		expectMessages(t, dht.At(server.URL).Run(t, "", "backup", file), cli.ExitError, "/dht/backup", "--consistent=false")
		expectMessages(t, dht.At(server.URL).Run(t, "", "backup", file, "--consistent=false"), cli.ExitOK, "1 key")
	}
}

func TestBackupCreatesNoFolderNamedTilde(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	t.Chdir(t.TempDir())

	expectMessages(t, n.Run(t, "", "backup", "~/backups/"), cli.ExitUsage, "no shell has expanded it")
	if entries, err := os.ReadDir("."); len(entries) > 0 || err != nil {
		t.Errorf("got %v, %v, want an empty directory", entries, err)
	}
}
