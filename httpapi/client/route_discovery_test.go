package client_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/tests/harness"
)

// A node that has left its cluster still responds, with the keys that it has kept.
func TestWatchAndBackupSkipNodeThatHasLeft(t *testing.T) {
	simulated(t, func(t *testing.T) {
		left := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "own")
			switch {
			case r.URL.Path == "/readyz":
				w.WriteHeader(http.StatusServiceUnavailable)
			case r.Header.Get("DHT-Cluster") != "c1":
				t.Errorf("the node that has left got a request for %s in %q", r.URL, r.Header.Get("DHT-Cluster"))
			default:
				w.WriteHeader(http.StatusMisdirectedRequest)
			}
		})

		member := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c1")
			switch {
			case r.URL.Path == "/readyz":
			case r.URL.Path == "/dht/ring":
				fmt.Fprint(w, `{"cluster":"c1","settings":{"partitions":1}}`)
			case r.URL.Query().Has("snapshot"):
				fmt.Fprintln(w, `{"event":"snapshot","partition":0,"cluster":"c1","time":"2026-12-23T16:40:00Z","end":" "} `)
			default: // a watch that breaks off
				fmt.Fprintln(w, `{"event":"put","partition":0,"key":"k","value":"v"}`)
			}
		})

		c := newClient(t, left.Address(), member.Address())
		var got []record.EventKind
		for e, err := range c.Watch(t.Context(), client.Watching{}) {
			if err != nil {
				t.Fatal(err)
			}
			if got = append(got, e.Kind); len(got) == 3 {
				break
			}
		}
		if want := []record.EventKind{record.EventPut, record.EventReset, record.EventPut}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}

		if _, err := c.BackupWith(t.Context(), io.Discard, viewless); err != nil {
			t.Error(err)
		}
	})
}

// In the ring of 0.16.0 this setting is a number, while /dht/config has it as text.
func TestBackupAcceptsNumericDurationInClusterSettings(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c")
			if r.URL.Path == "/dht/ring" {
				fmt.Fprint(w, `{"cluster":"c","settings":{"partitions":1,"replace_after":7200000000000}}`)
				return
			}
			serveKeys(w, r)
		})

		if keys, err := c.BackupWith(t.Context(), io.Discard, viewless); keys != 1 || err != nil {
			t.Errorf("got %d keys, %v", keys, err)
		}
	})
}

func TestDialErrorDoesNotHideAnotherNodesRejection(t *testing.T) {
	refusing := fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Cluster", "c")
		if r.URL.Path != "/readyz" {
			http.Error(w, "the token is not valid", http.StatusUnauthorized)
		}
	})

	_, err := newClient(t, refusing.Address(), harness.DeadAddress(t)).Backup(t.Context(), io.Discard, nil)

	if err == nil || !strings.Contains(err.Error(), "the token is not valid") {
		t.Errorf("got %v", err)
	}
}
