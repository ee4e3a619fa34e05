package data

import (
	"os"
	"path/filepath"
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

func TestBackupCreatesNoFolderNamedTilde(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	t.Chdir(t.TempDir())

	expectMessages(t, n.Run(t, "", "backup", "~/backups/"), cli.ExitUsage, "no shell has expanded it")
	if entries, err := os.ReadDir("."); len(entries) > 0 || err != nil {
		t.Errorf("got %v, %v, want an empty directory", entries, err)
	}
}
