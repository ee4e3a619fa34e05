package data

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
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

	n.Run(t, "", "backup", "--addr", clitest.DeadAddress(t), file).Expect(t, "backup of no node", cli.ExitError, "")
	if all, err := os.ReadDir(filepath.Dir(file)); err != nil || len(all) != 1 {
		t.Errorf("beside the backup there is something: %v, %v", all, err)
	}
	if got := n.Run(t, "", "restore", "--check", file, "--addr", clitest.DeadAddress(t)); got.Status != cli.ExitOK || !strings.HasSuffix(got.Stdout, ": 3 keys\n") {
		t.Errorf("check of the file that stayed: got %+v", got)
	}
}

// Release e3f02f1 accepted longer keys than are allowed for new values today.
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
