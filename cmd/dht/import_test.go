package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestImportContinuesAfterTitleLine(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, title := range []string{"# keys", "keys of today", "keys of today\n", "[INFO] keys", `{"key":"cut`} {
		n.run(t, title+"\n"+`{"key":"a","value":"1","ttl":0}`, "import", "-").expect(t, title, exitError, "1 line done, 1 failed\n")
	}
}

// Users import files that editors, spreadsheets and other programs have saved.
func TestImportAcceptsOrRejectsWholeFileByFormat(t *testing.T) {
	const clean = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n"
	n := startNode(t, nil, "--name", "peer1")
	for what, c := range map[string]struct{ text, command string }{
		"as it is":         {clean, ""},
		"from Windows":     {"\uFEFF" + strings.ReplaceAll(clean, "\n", "\r\n"), ""},
		"empty lines":      {"\n \n" + clean + "\n", ""},
		"no end":           {strings.TrimSpace(clean), ""},
		"two files in one": {clean[:len(clean)/2] + "\uFEFF" + clean[len(clean)/2:], ""},
		"an array":         {"[" + strings.Replace(strings.TrimSpace(clean), "\n", ",\n", 1) + "]", "jq -c '.[]' FILE"},
		"on many lines":    {strings.ReplaceAll(clean, ",", ",\n  "), "jq -c . FILE"},
		"own objects":      {`[{"id":1}]`, convertArrayCommand},
		"a table":          {"id,name\n1,Ada\n", convertCSVCommand},
		"from PowerShell":  {"\xff\xfe" + strings.Join(strings.Split(clean, ""), "\x00") + "\x00", "iconv -f UTF-16 -t UTF-8 FILE"},
		"compressed":       {"\x1f\x8b\x08\x00", "gzip -dc FILE | dht import -"},
	} {
		got := n.run(t, c.text, "import", "-")
		if c.command == "" {
			got.expect(t, what, exitOK, "2 lines done, 0 failed\n")
			n.run(t, "", "get", "-r", "", "--encoded").expect(t, what, exitOK, "a\t1\nb\t2\n")
		} else if got.status != exitError || !strings.Contains(got.stderr, c.command) || !strings.Contains(got.stderr, "nothing was written") {
			t.Errorf("%s: got %+v, want an error that names %s", what, got, c.command)
		}
		for _, key := range []string{"a", "b"} {
			if existed := n.run(t, "", "del", "--strict", key).status == exitOK; existed != (c.command == "") {
				t.Errorf("%s: %s is there: %t", what, key, existed)
			}
		}
	}
}

func TestImportReportsWhereToResume(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "{\"status\":200}\n{\"status\":200}\n{\"status\":503,\"ended\":true,\"line\":3,\"detail\":\"the node stops\"}\n")
	}))
	defer node.Close()
	address := []string{"DHT_ADDR=" + strings.TrimPrefix(node.URL, "http://")}
	line := "{\"key\":\"k\",\"value\":\"v\"}\n"
	got := runCLI(t, line+"\n"+line+line+line, address, "import", "-")
	if got.status != exitError || !strings.Contains(got.stderr, "the node stops") || !strings.Contains(got.stderr, "all lines up to 3 are done") ||
		!strings.Contains(got.stderr, "tail -n +4") {
		t.Errorf("got %+v, want what is done and how to go on", got)
	}
}
