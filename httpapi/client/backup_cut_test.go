package client_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record/backupfile"
)

// incrementNode serves three partitions: one is unchanged, one has changes, and one no longer knows its changes. Each
// snapshot has one key, named after the view that was read.
func incrementNode() http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		since, _ := io.ReadAll(r.Body)
		switch {
		case r.URL.Path == "/dht/ring":
			fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":3},"level":14,"peers":[{"id":"a","name":"n1","address":%q}]}`, r.Host)
		case query.Has("incremental") && string(since) == "earlier":
			fmt.Fprint(w, `{"id":"1","views":["all0","all1","all2"],"position":"later","changes":["","changes1","lost"]}`)
		case query.Has("incremental"):
			fmt.Fprint(w, `{"id":"1","views":["all0","all1","all2"],"position":"later","why_full":"it is void"}`)
		case r.Method == http.MethodPost:
			fmt.Fprint(w, `{"id":"1","views":["all0","all1","all2"]}`)
		case query.Get("view") == "lost":
			w.Header().Set("DHT-Error", "changes_lost")
			w.WriteHeader(http.StatusGone)
		default:
			event := "snapshot"
			if query.Get("view") == "changes1" {
				event = "changes"
			}
			fmt.Fprintf(w, `{"event":%q,"partition":%s,"cluster":"c","time":"2026-01-01T00:00:00Z"}`+"\n", event, query.Get("partition"))
			fmt.Fprintf(w, `{"key":%q,"value":""}`+"\n", query.Get("view"))
		}
	}
}

func TestIncrementalBackupReadsWholePartitionOnlyIfChangesAreUnknown(t *testing.T) {
	for _, c := range []struct {
		since, position, whyFull, read string
	}{
		{"earlier", "later", "", "all2 changes1"},
		{"void", "later", "it is void", "all0 all1 all2"},
	} {
		cut, err := fakeNodeClient(t, incrementNode()).OpenCut(t.Context(), client.CutOptions{Since: c.since})
		if err != nil {
			t.Fatal(err)
		}

		var file bytes.Buffer
		_, err = cut.Increment(t.Context(), &file, client.BackupOptions{})
		cut.Close()
		if err != nil {
			t.Fatal(err)
		}

		var read []string
		_, err = backupfile.Scan(&file, func(line []byte, _ *backupfile.Marker) error {
			if key, err := backupfile.Key(line); err == nil {
				read = append(read, string(key))
			}
			return nil
		})
		slices.Sort(read)
		if err != nil || strings.Join(read, " ") != c.read || cut.Position != c.position || cut.WhyFull != c.whyFull {
			t.Errorf("got %q, %q, %q, %v, want %+v", cut.Position, cut.WhyFull, read, err, c)
		}
	}
}
