package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestExportedKeysCanBeImported(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for i, key := range []string{"a/1", "a/2", "a/\xff", "b"} {
		n.at(t, strings.Repeat("\x00", i), "put", key, "--type", "text/plain", "--ttl", "1h").expect(t, "put", exitOK, "")
	}
	all := n.at(t, "", "export")
	part := n.at(t, "", "export", "a/").stdout
	if lines := strings.Count(all.stdout, "\n"); lines != 4 || strings.Count(part, "\n") != 3 || all.stderr != "" {
		t.Fatalf("got %q and %q, and %q of a/", all.stdout, all.stderr, part)
	}
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(part+"\n{\"event\":\"synced\"}\n{\"op\":\"delete\",\"key\":\"b\"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.at(t, "later", "put", "a/1").expect(t, "put", exitOK, "")
	n.at(t, "", "del", "a/2").expect(t, "del", exitOK, "")
	n.at(t, "", "import", file).expect(t, "import", exitOK, "4 lines done, 0 failed\n")
	n.at(t, "", "get", "a/2").expect(t, "get of a deleted value", exitOK, "\x00")
	n.at(t, "", "get", "b").expect(t, "get of what a line deletes", exitMissing, "")
	n.at(t, all.stdout, "import", "-").expect(t, "import", exitOK, "4 lines done, 0 failed\n")
	n.at(t, "", "get", "a/1").expect(t, "get", exitOK, "")

	if own := n.at(t, `{"id":1,"name":"Ada"}`, "import", "-"); own.status != exitError || !strings.Contains(own.stderr, ownLines) {
		t.Errorf("objects that are no records: got %+v", own)
	}
	bad := n.at(t, "{\"key\":\"c\",\"value\":\"v\"}\n\nwrong\n{\"key\":\"d\"}\n{\"key\":\"e\",\"value\":\"v\"}\n", "import", "-")
	if bad.status != exitError || bad.stdout != "2 lines done, 2 failed\n" ||
		!strings.Contains(bad.stderr, "line 3: the line is not a record") || !strings.Contains(bad.stderr, `line 4: the line has no "value"`) {
		t.Errorf("bad lines: got %+v", bad)
	}
}
