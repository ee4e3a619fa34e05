package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestValuesComeFromArgumentFileAndStandardInput(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	bytes := "\x00 \r\n\xff"
	file := filepath.Join(t.TempDir(), "value")
	if err := os.WriteFile(file, []byte(bytes), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, stdin string
		args        []string
		want        string
	}{
		{"an argument", "not this", []string{"put", "k", "a value"}, "a value"},
		{"an empty argument", "not this", []string{"put", "k", ""}, ""},
		{"standard input", bytes, []string{"put", "k"}, bytes},
		{"standard input by name", bytes, []string{"put", "k", "--file", "-"}, bytes},
		{"no standard input", "", []string{"put", "k"}, ""},
		{"a file", "not this", []string{"put", "k", "-f", file}, bytes},
		{"an argument that looks like a flag", "", []string{"put", "k", "--", "--value"}, "--value"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n.at(t, c.stdin, c.args...).expect(t, quoted(c.args), exitOK, "")
			n.at(t, "", "get", "k").expect(t, "dht get k", exitOK, c.want)
			n.at(t, "", "get", "k", "--file", file+".out").expect(t, "dht get k --file", exitOK, "")
			if got, err := os.ReadFile(file + ".out"); err != nil || string(got) != c.want {
				t.Errorf("dht get --file: got %q, %v, want %q", got, err, c.want)
			}
		})
	}
	n.at(t, "", "put", "k", "--file", file+".none").expect(t, "put of a file that is not there", exitError, "")
	n.at(t, "", "put", "k", "--file", "/dev/zero").expect(t, "put of a file without end", exitError, "")
}

func TestATerminalShowsAValueOnLinesOfItsOwn(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for value, want := range map[string]string{"v": "v\n", "v\n": "v\n", "": "\n"} {
		n.at(t, value, "put", "k").expect(t, "put", exitOK, "")
		var shown bytes.Buffer
		p := &program{stdout: &screen{to: &shown}, stderr: &shown, lookup: lookupIn([]string{"DHT_ADDR=" + n.address})}
		if status := p.run(t.Context(), []string{"get", "k"}); status != exitOK || shown.String() != want {
			t.Errorf("%q: got exit status %d and %q, want %q", value, status, &shown, want)
		}
	}
}

// Other commands take '-' for standard input.
func TestADashIsAValueAndAnUnreadPipeIsReported(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out.Close()
	var printed bytes.Buffer
	p := &program{stdin: in, stdout: &printed, stderr: &printed, lookup: lookupIn([]string{"DHT_ADDR=" + n.address})}
	if status := p.run(t.Context(), []string{"put", "k", "-"}); status != exitOK || !strings.Contains(printed.String(), "leave VALUE out") {
		t.Errorf("echo v | dht put k -: got exit status %d and %q", status, &printed)
	}
	n.at(t, "", "get", "k").expect(t, "get", exitOK, "-")
}

// A script that puts "$VALUE" must store just that, or fail and say how to type it.
func TestAValueIsNeverTakenForAFlag(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.at(t, "", "put", "k", "before").expect(t, "put", exitOK, "")
	for _, value := range []string{"-h", "--help", "-5", "-f" + file, "--file=" + file, "-f", "--file", "--if-present", "--print-version",
		"--", "--addr", "--no-such-flag", "-x y"} {
		for _, behind := range [][]string{nil, {"--if-present"}, {"--timeout", "5s"}} {
			if value == "--" && behind != nil {
				break // what stands behind it is the value
			}
			args := append([]string{"put", "k", value}, behind...)
			got := n.at(t, "not this", args...)
			if got.status == exitOK || got.stdout != "" {
				t.Errorf("%s: got exit status %d and %q, want an error", quoted(args), got.status, got.stdout)
			}
			if got.status == exitUsage && !strings.Contains(got.stderr, "dht put -- KEY [VALUE]") {
				t.Errorf("%s: got %q, want what to type", quoted(args), got.stderr)
			}
		}
		n.at(t, "", "get", "k").expect(t, "get after "+value, exitOK, "before")
		n.at(t, "", "put", "--", value, value).expect(t, "put -- "+value, exitOK, "")
		n.at(t, "", "get", "--", value).expect(t, "get -- "+value, exitOK, value)
		n.at(t, "", "del", "--strict", "--", value).expect(t, "del -- "+value, exitOK, "")
	}
	for line, want := range map[string]string{"get -5": "dht get -- KEY", "del --strict": "dht del -- KEY", "get -f" + file: "dht get -- KEY",
		"forget -5": "dht forget -- NAME", "join -a:localhost:1": "dht join -- HOST:PORT..."} {
		if got := n.at(t, "", words(line)...); got.status != exitUsage || !strings.Contains(got.stderr, want) {
			t.Errorf("dht %s: got exit status %d and %q, want %q in it", line, got.status, got.stderr, want)
		}
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != "secret" {
		t.Errorf("the file: got %q, %v", got, err)
	}
}

func TestExitStatuses(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, step := range []struct {
		line   string
		status int
	}{
		{"get k", exitMissing},
		{"del k", exitOK},
		{"del k --strict", exitMissing},
		{"put k v --if-present", exitCondition},
		{"put k v --if-version 1", exitCondition},
		{"put k v --if-absent", exitOK},
		{"put k v --if-absent", exitCondition},
		{"get k", exitOK},
		{"del k --if-version 1", exitCondition},
		{"del k --strict --if-present", exitOK},
		{"get k", exitMissing},
		{"put " + strings.Repeat("k", 5000) + " v", exitError},
		{"get k --addr localhost:1", exitError},
		{"put k v --addr localhost:1", exitError},
	} {
		if got := n.at(t, "", words(step.line)...); got.status != step.status {
			t.Fatalf("dht %.50s: got exit status %d (%s), want %d", step.line, got.status, got.stderr, step.status)
		}
	}
	if got := n.at(t, "", "status", "--addr", "localhost:1"); !strings.Contains(got.stderr, "dht serve") {
		t.Errorf("dht status where no node runs: got %q, want how to start one", got.stderr)
	}
}

func TestVersionsAreForTheNextCondition(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	first := strings.TrimSpace(n.at(t, "", "put", "k", "v", "--print-version").stderr)
	if got := strings.TrimSpace(n.at(t, "", "get", "k", "--print-version").stderr); got != first || got == "" {
		t.Errorf("get: got version %q, want %q as put said", got, first)
	}
	n.at(t, "", "put", "k", "w", "--if-version", first).expect(t, "put of the present version", exitOK, "")
	n.at(t, "", "put", "k", "x", "--if-version", first).expect(t, "put of the former version", exitCondition, "")
	n.at(t, "", "get", "k").expect(t, "get", exitOK, "w")
}

func TestKeysAreListedAsTheyAreTakenBack(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"plain", "50%25", "nul%00", "line%0D%0A", "a b/c"} {
		n.at(t, "", "put", "--encoded", key, "value of "+key).expect(t, "put", exitOK, "")
	}
	listed := strings.Fields(strings.ReplaceAll(n.at(t, "", "keys").stdout, "a b/c", "a%20b/c"))
	if len(listed) != 5 {
		t.Fatalf("dht keys: got %q, want 5 lines", listed)
	}
	for _, key := range listed {
		want := "value of " + strings.ReplaceAll(key, "%20", " ")
		n.at(t, "", "get", "--encoded", key).expect(t, "get of "+key, exitOK, want)
	}
}

func TestRecordsWithAPrefixArePrintedForPeopleAndPrograms(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for key, value := range map[string]string{"a/1": "one\n", "a/2": "", "b": "%"} {
		n.at(t, value, "put", key).expect(t, "put", exitOK, "")
	}
	n.at(t, "", "get", "-r", "a/").expect(t, "get -r", exitOK, "a/1\tone%0A\na/2\t\n")
	n.at(t, "", "get", "-r", "", "--encoded").expect(t, "get -r of all", exitOK, "a/1\tone%0A\na/2\t\nb\t%25\n")
	n.at(t, "", "get", "-r", "nobody").expect(t, "get -r of nothing", exitOK, "")
	n.at(t, "", "count").expect(t, "count", exitOK, "3\n")
	n.at(t, "", "count", "%61/", "--encoded").expect(t, "count of a prefix", exitOK, "2\n")
	n.at(t, "", "count", "nobody").expect(t, "count of nothing", exitOK, "0\n")
	n.at(t, "", "keys", "%62", "--encoded").expect(t, "keys", exitOK, "b\n")
	n.at(t, "", "keys", "--local", "-o", "json", "--timeout", "9s").expect(t, "keys --local", exitOK, n.at(t, "", "keys", "--local", "-o", "json").stdout)
	for line, want := range map[string]string{
		"get a/1 -o json":    `{"key":"a/1","value":"one\n","etag":"`,
		"get -r a/1 -o json": `{"key":"a/1","value":"one\n","etag":"`,
		"keys b -o json":     `{"key":"b","etag":"`,
	} {
		got := n.at(t, "", words(line)...)
		if got.status != exitOK || !strings.HasPrefix(got.stdout, want) || !json.Valid([]byte(got.stdout)) {
			t.Errorf("dht %s: got %+v, want %s...", line, got, want)
		}
	}
}

func TestSeveralKeysAtOnce(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"a", "b", "c"} {
		n.at(t, "", "set", key, "value of "+key+"\n").expect(t, "set", exitOK, "")
	}
	n.at(t, "", "cat", "a", "c").expect(t, "cat of two keys", exitOK, "value of a\nvalue of c\n")
	got := n.at(t, "", "get", "a", "none", "c")
	got.expect(t, "get of a missing key between two others", exitMissing, "value of a\nvalue of c\n")
	if !strings.Contains(got.stderr, `"none" has no value`) {
		t.Errorf("it printed %q", got.stderr)
	}
	n.at(t, "", "rm", "a", "c").expect(t, "rm", exitOK, "")
	n.at(t, "", "ls").expect(t, "ls", exitOK, "b\n")
	n.at(t, "", "rm", "--strict", "a", "b").expect(t, "rm --strict", exitMissing, "")
	n.at(t, "", "ls").expect(t, "ls", exitOK, "")
}

// People who know Redis or a shell take a star for a pattern.
func TestAStarIsExplained(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	n.at(t, "", "put", "users:7", "Ada").expect(t, "put", exitOK, "")
	for line, want := range map[string]string{
		"keys users:*": `dht keys users:`, "keys *": "dht keys\n", "export users:*": `dht export users:`, "get users:*": `dht get -r users:`,
		"get -r users:*": `dht get -r users:`, "del users:*": `dht del -r users:`, "rm *": "dht del --all\n",
	} {
		if got := n.at(t, "", words(line)...); got.stdout != "" || !strings.Contains(got.stderr, "Type: "+want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	n.at(t, "", "put", "users:*", "a key").expect(t, "put", exitOK, "")
	if got := n.at(t, "", "keys", "users:*"); got.stdout != "users:*\n" || got.stderr != "" {
		t.Errorf("a key with a star: got %+v", got)
	}
}

func TestNumbersAreAddedTo(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, c := range []struct {
		line   string
		status int
		stdout string
	}{
		{"add hits", exitOK, "1\n"},
		{"add hits 41", exitOK, "42\n"},
		{"add hits -2", exitOK, "40\n"},
		{"add --min -5 hits -40 --max 100", exitOK, "0\n"},
		{"add hits -6 --min -5", exitCondition, ""},
		{"incr hits 101 --max 100", exitCondition, ""},
		{"get hits", exitOK, "0"},
		{"add limit --ttl 60s", exitOK, "1\n"},
		{"add -- -5 -1", exitOK, "-1\n"},
		{"add -5 -1", exitUsage, ""}, // a key that begins with '-' goes behind "--"
		{"add --min -2", exitUsage, ""},
		{"add hits two", exitUsage, ""},
		{"put word two", exitOK, ""},
		{"add word", exitError, ""},
	} {
		n.at(t, "", words(c.line)...).expect(t, "dht "+c.line, c.status, c.stdout)
	}
	if got := n.at(t, "", "add", "hits", "101", "--max", "100").stderr; !strings.Contains(got, "the counter stays 0") {
		t.Errorf("beyond the limit: got %q", got)
	}
}

func TestAValueGetsAnotherTimeToLive(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	n.at(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	n.at(t, "", "expire", "k", "30").expect(t, "expire", exitOK, "")
	if got := n.at(t, "", "get", "k", "-o", "json").stdout; !strings.Contains(got, `"value":"v"`) || !strings.Contains(got, `"ttl":30`) {
		t.Errorf("got %s", got)
	}
	n.at(t, "", "expire", "k", "none").expect(t, "expire never", exitOK, "")
	if got := n.at(t, "", "get", "k", "-o", "json").stdout; strings.Contains(got, "ttl") {
		t.Errorf("after expire none: got %s", got)
	}
	n.at(t, "", "expire", "none", "30s").expect(t, "expire of a missing key", exitMissing, "")
}

func TestAFileBringsItsNameAndType(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "100% ada.png")
	if err := os.WriteFile(file, []byte("a picture"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.at(t, "", "put", "-f", file).expect(t, "put -f", exitOK, "")
	if got := n.at(t, "", "get", "100% ada.png", "-o", "json").stdout; !strings.Contains(got, `"type":"image/png"`) {
		t.Errorf("got %s", got)
	}
	n.at(t, "", "put", "k", "-f", file, "--type", "text/plain").expect(t, "put --type", exitOK, "")
	if got := n.at(t, "", "get", "k", "-o", "json").stdout; !strings.Contains(got, `"type":"text/plain"`) {
		t.Errorf("got %s", got)
	}
}

func TestManyKeysAreDeletedIfTheUserAgrees(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.at(t, "v", "put", key).expect(t, "put", exitOK, "")
	}
	if got := n.at(t, "yes\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stderr, "add --yes") {
		t.Errorf("del -r without a terminal: got %+v", got)
	}
	if got := n.typed(t, "no\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stdout, `Delete 2 keys with the prefix "a/"?`) {
		t.Errorf("del -r, and no: got %+v", got)
	}
	n.at(t, "", "keys").expect(t, "keys", exitOK, "a/1\na/2\nb\n")
	if got := n.typed(t, "yes\n", "del", "-r", "a/"); got.status != exitOK || !strings.Contains(got.stderr, "2 keys deleted") {
		t.Errorf("del -r, and yes: got %+v", got)
	}
	n.at(t, "", "keys").expect(t, "keys", exitOK, "b\n")
	n.at(t, "", "del", "-r", "a/", "--strict", "--yes").expect(t, "del -r of nothing", exitMissing, "")
	n.at(t, "", "del", "--all", "--yes").expect(t, "del --all", exitOK, "")
	n.at(t, "", "keys").expect(t, "keys", exitOK, "")
}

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

func TestAnImportGoesOnAfterATitle(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, title := range []string{"# keys", "keys of today", "keys of today\n", "[INFO] keys", `{"key":"cut`} {
		n.at(t, title+"\n"+`{"key":"a","value":"1","ttl":0}`, "import", "-").expect(t, title, exitError, "1 line done, 1 failed\n")
	}
}

// People bring files that editors, spreadsheets and other programs have saved.
func TestAFileIsImportedAsAWholeOrNotAtAll(t *testing.T) {
	const clean = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n"
	n := serve(t, nil, "--name", "peer1")
	for what, c := range map[string]struct{ text, command string }{
		"as it is":         {clean, ""},
		"from Windows":     {"\uFEFF" + strings.ReplaceAll(clean, "\n", "\r\n"), ""},
		"empty lines":      {"\n \n" + clean + "\n", ""},
		"no end":           {strings.TrimSpace(clean), ""},
		"two files in one": {clean[:len(clean)/2] + "\uFEFF" + clean[len(clean)/2:], ""},
		"an array":         {"[" + strings.Replace(strings.TrimSpace(clean), "\n", ",\n", 1) + "]", "jq -c '.[]' FILE"},
		"on many lines":    {strings.ReplaceAll(clean, ",", ",\n  "), "jq -c . FILE"},
		"own objects":      {`[{"id":1}]`, ownArray},
		"a table":          {"id,name\n1,Ada\n", ownTable},
		"from PowerShell":  {"\xff\xfe" + strings.Join(strings.Split(clean, ""), "\x00") + "\x00", "iconv -f UTF-16 -t UTF-8 FILE"},
		"compressed":       {"\x1f\x8b\x08\x00", "gzip -dc FILE | dht import -"},
	} {
		got := n.at(t, c.text, "import", "-")
		if c.command == "" {
			got.expect(t, what, exitOK, "2 lines done, 0 failed\n")
			n.at(t, "", "get", "-r", "", "--encoded").expect(t, what, exitOK, "a\t1\nb\t2\n")
		} else if got.status != exitError || !strings.Contains(got.stderr, c.command) || !strings.Contains(got.stderr, "nothing was written") {
			t.Errorf("%s: got %+v, want an error that names %s", what, got, c.command)
		}
		for _, key := range []string{"a", "b"} {
			if existed := n.at(t, "", "del", "--strict", key).status == exitOK; existed != (c.command == "") {
				t.Errorf("%s: %s is there: %t", what, key, existed)
			}
		}
	}
}

func TestABackupIsRestoredAsAsked(t *testing.T) {
	n := serve(t, nil, "--name", "peer1", "--partitions", "4")
	file := filepath.Join(t.TempDir(), "backup")
	put := func(value string, keys ...string) {
		for _, key := range keys {
			n.at(t, value, "put", key).expect(t, "put "+key, exitOK, "")
		}
	}
	expect := func(values ...string) {
		t.Helper()
		for i, key := range []string{"a/1", "a/2", "b"} {
			if got := n.at(t, "", "get", key); got.stdout != values[i] {
				t.Errorf("%s: got %q, want %q", key, got.stdout, values[i])
			}
		}
	}
	put("old", "a/1", "a/2", "b")
	if got := n.at(t, "", "backup", file); got.status != exitOK || !strings.HasPrefix(got.stdout, "3 keys in "+file) || got.stderr != "" {
		t.Errorf("backup: got %+v", got)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("the backup has mode %v, %v", info.Mode(), err)
	}
	put("new", "a/1")
	n.at(t, "", "del", "a/2").expect(t, "del", exitOK, "")
	n.at(t, "", "del", "b").expect(t, "del", exitOK, "")
	dryRun := func(want string, args ...string) {
		t.Helper()
		n.at(t, "", append([]string{"restore", "--dry-run", file}, args...)...).expect(t, "dry run", exitOK, want+" failed\n")
	}
	dryRun("2 keys would be written; of the others 0 are as in the backup, 1 have a later value, 0")
	dryRun("3 keys would be written; of the others 0 are as in the backup, 0 have a later value, 0", "--overwrite")
	expect("new", "", "")
	n.at(t, "", "restore", "--encoded", "--prefix", "%61/", file).expect(t, "restore", exitOK, "1 key is now as in the backup, 1 have a later value, 0 failed\n")
	expect("new", "old", "")
	dryRun("1 key would be written; of the others 1 are as in the backup, 1 have a later value, 0")
	n.at(t, "", "restore", "--overwrite", file).expect(t, "restore", exitOK, "3 keys are now as in the backup, 0 have a later value, 0 failed\n")
	expect("old", "old", "old")

	n.at(t, "", "backup", "--addr", "localhost:1", file).expect(t, "backup of no node", exitError, "")
	n.at(t, "", "backup", filepath.Dir(file)).expect(t, "backup to a directory", exitUsage, "")
	if all, err := os.ReadDir(filepath.Dir(file)); err != nil || len(all) != 1 {
		t.Errorf("beside the backup there is something: %v, %v", all, err)
	}
	if got := n.at(t, "", "restore", "--check", file, "--addr", "localhost:1"); got.status != exitOK || !strings.HasSuffix(got.stdout, ": 3 keys\n") {
		t.Errorf("check of the file that stayed: got %+v", got)
	}
}

func TestAWatchThatIsInterruptedIsNoError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/db" {
			cancel()
			<-r.Context().Done()
		}
	}))
	defer node.Close()
	var printed bytes.Buffer
	p := &program{stdout: &printed, stderr: &printed, lookup: lookupIn(nil)}
	if status := p.run(ctx, []string{"watch", "k", "--addr", strings.TrimPrefix(node.URL, "http://")}); status != exitOK || printed.Len() > 0 {
		t.Errorf("got exit status %d and %q", status, &printed)
	}
}

func TestAnInterruptedImportSaysHowFarItCame(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "{\"status\":200}\n{\"status\":200}\n{\"status\":503,\"ended\":true,\"line\":3,\"detail\":\"the node stops\"}\n")
	}))
	defer node.Close()
	address := []string{"DHT_ADDR=" + strings.TrimPrefix(node.URL, "http://")}
	line := "{\"key\":\"k\",\"value\":\"v\"}\n"
	got := command(t, line+"\n"+line+line+line, address, "import", "-")
	if got.status != exitError || !strings.Contains(got.stderr, "the node stops") || !strings.Contains(got.stderr, "all lines up to 3 are done") ||
		!strings.Contains(got.stderr, "tail -n +4") {
		t.Errorf("got %+v, want what is done and how to go on", got)
	}
}

// The first release took longer keys than this one takes for new values.
func TestLongKeysOfAnOldReleaseAreWrittenBack(t *testing.T) {
	n := serve(t, nil, "--name", "peer1", "--partitions", "2")
	key := strings.Repeat("k", 5000)
	line := func(value, etag string) string {
		return `{"op":"restore","key":"` + key + `","value":"` + value + `","etag":"` + etag + "\"}\n"
	}
	n.at(t, line("old", "1797000000000000"), "import", "-").expect(t, "import", exitOK, "1 line done, 0 failed\n")
	backup, exported := filepath.Join(t.TempDir(), "backup"), n.at(t, "", "export").stdout
	n.at(t, "", "backup", backup)
	n.at(t, line("new", "1797000000000001"), "import", "-").expect(t, "import", exitOK, "1 line done, 0 failed\n")
	n.at(t, "", "restore", "--overwrite", backup).expect(t, "restore", exitOK, "1 key is now as in the backup, 0 have a later value, 0 failed\n")
	n.at(t, "", "get", key).expect(t, "get", exitOK, "old")
	n.at(t, exported, "import", "-").expect(t, "import of an export", exitOK, "1 line done, 0 failed\n")
	if got := n.at(t, "", "get", key+"l"); got.status != exitMissing || len(got.stderr) > 200 {
		t.Errorf("a long key that is missing: got exit status %d and %d bytes", got.status, len(got.stderr))
	}
}
