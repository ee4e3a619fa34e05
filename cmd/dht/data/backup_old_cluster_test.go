package data

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestBackupOfOldClusterNeedsOnlyTheFlagThatItsErrorNames(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/dht/ring":
			fmt.Fprint(w, `{"cluster":"c","level":4,"settings":{"partitions":1}}`)
		case "/db":
			fmt.Fprintln(w, `{"event":"snapshot","partition":0,"cluster":"c","time":"2026-12-23T16:40:00Z"}`)
			fmt.Fprintln(w, `{"key":"k","value":"v","etag":"7"}`)
		}
	}))
	defer server.Close()
	old, file := dht.At(server.URL), filepath.Join(t.TempDir(), "file")

	for _, target := range []string{file, t.TempDir()} {
		expectMessages(t, old.Run(t, "", "backup", target), cli.ExitError, "0.31.0", "to a file with --consistent=false")
	}
	expectMessages(t, old.Run(t, "", "backup", file, "--consistent=false"), cli.ExitOK, "1 key in")
	old.Run(t, "", "export", "--from", file).Expect(t, "export", cli.ExitOK, `{"key":"k","value":"v","etag":"7"}`+"\n")
}
