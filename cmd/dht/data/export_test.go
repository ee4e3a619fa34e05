package data

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestExportImportRoundTrip(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for i, key := range []string{"a/1", "a/2", "a/\xff", "b"} {
		n.Run(t, "", "put", key, strings.Repeat("\x00", i), "--type", "text/plain", "--ttl", "1h").Expect(t, "put", cli.ExitOK, "")
	}
	all := n.Run(t, "", "export")
	part := n.Run(t, "", "export", "a/").Stdout
	if lines := strings.Count(all.Stdout, "\n"); lines != 4 || strings.Count(part, "\n") != 3 || all.Stderr != "" {
		t.Fatalf("got %q and %q, and %q of a/", all.Stdout, all.Stderr, part)
	}
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(part+"\n{\"event\":\"synced\"}\n{\"op\":\"delete\",\"key\":\"b\"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.Run(t, "later", "put", "a/1").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "del", "a/2").Expect(t, "del", cli.ExitOK, "")
	n.Run(t, "", "import", file).Expect(t, "import", cli.ExitOK, "4 lines done, 0 failed\n")
	n.Run(t, "", "get", "a/2").Expect(t, "get of a deleted value", cli.ExitOK, "\x00")
	n.Run(t, "", "get", "b").Expect(t, "get of what a line deletes", cli.ExitNotFound, "")
	n.Run(t, all.Stdout, "import", "-").Expect(t, "import", cli.ExitOK, "4 lines done, 0 failed\n")
	n.Run(t, "", "get", "a/1").Expect(t, "get", cli.ExitOK, "")

	if own := n.Run(t, `{"id":1,"name":"Ada"}`, "import", "-"); own.Status != cli.ExitError || !strings.Contains(own.Stderr, convertLinesCommand) {
		t.Errorf("objects that are no records: got %+v", own)
	}
	bad := n.Run(t, "{\"key\":\"c\",\"value\":\"v\"}\n\nwrong\n{\"key\":\"d\"}\n{\"key\":\"e\",\"value\":\"v\"}\n", "import", "-")
	if bad.Status != cli.ExitError || bad.Stdout != "2 lines done, 2 failed\n" ||
		!strings.Contains(bad.Stderr, "line 3: the line is not a record") || !strings.Contains(bad.Stderr, `line 4: the line has no "value"`) {
		t.Errorf("bad lines: got %+v", bad)
	}
}

func TestExportAndBackupRefuseEmptyOperand(t *testing.T) {
	t.Chdir(t.TempDir())
	n := dht.StartNode(t, nil)
	n.Run(t, "", "put", "tenant/7", "secret").Expect(t, "put", cli.ExitOK, "")
	backup := n.Run(t, "", "backup", "-").Stdout

	n.Run(t, "", "export", "").Expect(t, "export", cli.ExitUsage, exportFailedLine+"\n")
	n.Run(t, backup, "export", "--from", "-", "").Expect(t, "export --from", cli.ExitUsage, exportFailedLine+"\n")
	n.Run(t, "", "backup", "").Expect(t, "backup", cli.ExitUsage, "")

	n.Run(t, "", "keys", "").Expect(t, "keys", cli.ExitOK, "tenant/7\n")
	n.Run(t, "", "get", "-r", "").Expect(t, "get -r", cli.ExitOK, "tenant/7\tsecret\n")
}
