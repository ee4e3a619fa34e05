package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRestoreHonoursPrefixOverwriteAndDryRun(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1", "--partitions", "4")
	file := filepath.Join(t.TempDir(), "backup")
	put := func(value string, keys ...string) {
		for _, key := range keys {
			n.run(t, value, "put", key).expect(t, "put "+key, exitOK, "")
		}
	}
	expect := func(values ...string) {
		t.Helper()
		for i, key := range []string{"a/1", "a/2", "b"} {
			if got := n.run(t, "", "get", key); got.stdout != values[i] {
				t.Errorf("%s: got %q, want %q", key, got.stdout, values[i])
			}
		}
	}
	put("old", "a/1", "a/2", "b")
	if got := n.run(t, "", "backup", file); got.status != exitOK || !strings.HasPrefix(got.stdout, "3 keys in "+file) || got.stderr != "" {
		t.Errorf("backup: got %+v", got)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("the backup has mode %v, %v", info.Mode(), err)
	}
	put("new", "a/1")
	n.run(t, "", "del", "a/2").expect(t, "del", exitOK, "")
	n.run(t, "", "del", "b").expect(t, "del", exitOK, "")
	dryRun := func(want string, args ...string) {
		t.Helper()
		n.run(t, "", append([]string{"restore", "--dry-run", file}, args...)...).expect(t, "dry run", exitOK, want+" failed\n")
	}
	dryRun("2 keys would be written; of the others 0 are as in the backup, 1 has a later value, 0")
	dryRun("3 keys would be written; of the others 0 are as in the backup, 0 have a later value, 0", "--overwrite")
	expect("new", "", "")
	n.run(t, "", "restore", "--encoded", "--prefix", "%61/", file).expect(t, "restore", exitOK, "1 key is now as in the backup, 1 has a later value, 0 failed\n")
	expect("new", "old", "")
	dryRun("1 key would be written; of the others 1 is as in the backup, 1 has a later value, 0")
	n.run(t, "", "restore", "--overwrite", file).expect(t, "restore", exitOK, "3 keys are now as in the backup, 0 have a later value, 0 failed\n")
	expect("old", "old", "old")

	n.run(t, "", "backup", "--addr", "localhost:1", file).expect(t, "backup of no node", exitError, "")
	n.run(t, "", "backup", filepath.Dir(file)).expect(t, "backup to a directory", exitUsage, "")
	if all, err := os.ReadDir(filepath.Dir(file)); err != nil || len(all) != 1 {
		t.Errorf("beside the backup there is something: %v, %v", all, err)
	}
	if got := n.run(t, "", "restore", "--check", file, "--addr", "localhost:1"); got.status != exitOK || !strings.HasSuffix(got.stdout, ": 3 keys\n") {
		t.Errorf("check of the file that stayed: got %+v", got)
	}
}

// Release e3f02f1 accepted longer keys than are allowed for new values today.
func TestRestoreAndImportAcceptLongLegacyKeys(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1", "--partitions", "2")
	key := strings.Repeat("k", 5000)
	line := func(value, etag string) string {
		return `{"op":"restore","key":"` + key + `","value":"` + value + `","etag":"` + etag + "\"}\n"
	}
	n.run(t, line("old", "1797000000000000"), "import", "-").expect(t, "import", exitOK, "1 line done, 0 failed\n")
	backup, exported := filepath.Join(t.TempDir(), "backup"), n.run(t, "", "export").stdout
	n.run(t, "", "backup", backup)
	n.run(t, line("new", "1797000000000001"), "import", "-").expect(t, "import", exitOK, "1 line done, 0 failed\n")
	n.run(t, "", "restore", "--overwrite", backup).expect(t, "restore", exitOK, "1 key is now as in the backup, 0 have a later value, 0 failed\n")
	n.run(t, "", "get", key).expect(t, "get", exitOK, "old")
	n.run(t, exported, "import", "-").expect(t, "import of an export", exitOK, "1 line done, 0 failed\n")
	if got := n.run(t, "", "get", key+"l"); got.status != exitNotFound || len(got.stderr) > 200 {
		t.Errorf("a long key that is missing: got exit status %d and %d bytes", got.status, len(got.stderr))
	}
}
