package data

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

// A proxy makes the ring say that an operator has given up a partition.
func TestBackupDoesNotReplaceFileFromBeforeLossOfData(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "4")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Path != "/dht/ring" {
			return nil
		}
		ring, err := io.ReadAll(resp.Body)
		resp.Body = io.NopCloser(strings.NewReader(strings.Replace(string(ring), `"primary":`, `"reset_at":7,"primary":`, 1)))
		resp.Header.Del("Content-Length")
		return err
	}
	server := httptest.NewServer(proxy)
	defer server.Close()
	afterLoss := dht.At(server.URL)
	args := []string{"backup", "--consistent=false", filepath.Join(t.TempDir(), "nightly")}
	expectMessages(t, n.Run(t, "", args...), cli.ExitOK)

	for range 2 {
		expectMessages(t, afterLoss.Run(t, "", args...), cli.ExitError, "has given up since", "--yes")
	}
	expectMessages(t, afterLoss.Run(t, "", append(args, "--yes")...), cli.ExitOK)
	expectMessages(t, afterLoss.Run(t, "", args...), cli.ExitOK)
}

func TestBackupCreatesNoFolderNamedTilde(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	t.Chdir(t.TempDir())

	expectMessages(t, n.Run(t, "", "backup", "~/backups/"), cli.ExitUsage, "no shell has expanded it")
	if entries, err := os.ReadDir("."); len(entries) > 0 || err != nil {
		t.Errorf("got %v, %v, want an empty directory", entries, err)
	}
}
