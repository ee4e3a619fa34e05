package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestExportImportRoundTrip(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for i, key := range []string{"a/1", "a/2", "a/\xff", "b"} {
		n.run(t, strings.Repeat("\x00", i), "put", key, "--type", "text/plain", "--ttl", "1h").expect(t, "put", exitOK, "")
	}
	all := n.run(t, "", "export")
	part := n.run(t, "", "export", "a/").stdout
	if lines := strings.Count(all.stdout, "\n"); lines != 4 || strings.Count(part, "\n") != 3 || all.stderr != "" {
		t.Fatalf("got %q and %q, and %q of a/", all.stdout, all.stderr, part)
	}
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(part+"\n{\"event\":\"synced\"}\n{\"op\":\"delete\",\"key\":\"b\"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.run(t, "later", "put", "a/1").expect(t, "put", exitOK, "")
	n.run(t, "", "del", "a/2").expect(t, "del", exitOK, "")
	n.run(t, "", "import", file).expect(t, "import", exitOK, "4 lines done, 0 failed\n")
	n.run(t, "", "get", "a/2").expect(t, "get of a deleted value", exitOK, "\x00")
	n.run(t, "", "get", "b").expect(t, "get of what a line deletes", exitNotFound, "")
	n.run(t, all.stdout, "import", "-").expect(t, "import", exitOK, "4 lines done, 0 failed\n")
	n.run(t, "", "get", "a/1").expect(t, "get", exitOK, "")

	if own := n.run(t, `{"id":1,"name":"Ada"}`, "import", "-"); own.status != exitError || !strings.Contains(own.stderr, convertLinesCommand) {
		t.Errorf("objects that are no records: got %+v", own)
	}
	bad := n.run(t, "{\"key\":\"c\",\"value\":\"v\"}\n\nwrong\n{\"key\":\"d\"}\n{\"key\":\"e\",\"value\":\"v\"}\n", "import", "-")
	if bad.status != exitError || bad.stdout != "2 lines done, 2 failed\n" ||
		!strings.Contains(bad.stderr, "line 3: the line is not a record") || !strings.Contains(bad.stderr, `line 4: the line has no "value"`) {
		t.Errorf("bad lines: got %+v", bad)
	}
}
