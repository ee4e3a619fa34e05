package client_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

const ringOfThree = `{"cluster":"c","settings":{"partitions":3},"peers":[]}`

// viewless backs up a fake node that cannot open a cut, as a cluster before feature level 14 is backed up.
var viewless = client.BackupOptions{AllowPartialTransactions: true}

// makeBackup returns a backup of three partitions. The snapshot of the second breaks off twice, after a key that
// the final attempt does not have.
func makeBackup(t *testing.T, snapshotTime time.Time) []byte {
	t.Helper()
	attempts := 0
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, ringOfThree)
			return
		}

		p := r.URL.Query().Get("partition")
		fmt.Fprintf(w, `{"event":"snapshot","partition":%s,"cluster":"c","time":%q}`+"\n", p, snapshotTime.Format(time.RFC3339))
		fmt.Fprintf(w, `{"key":"k%s","value":"v","etag":"7","type":"text/plain","ttl":60}`+"\n", p)
		if p == "1" {
			if attempts++; attempts <= 2 {
				fmt.Fprintf(w, `{"key":"gone","value":"v","etag":"7"}`+"\n"+`{"key":"half`)
				http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			}
		}
	})

	var file bytes.Buffer
	options := viewless
	options.Progress = func(partitions, of, keys int) {
		if of != 3 || keys != partitions {
			t.Errorf("progress: got %d keys of %d in %d partitions", keys, partitions, of)
		}
	}
	keys, err := c.BackupWith(t.Context(), &file, options)
	if err != nil || keys != 3 {
		t.Fatalf("got %d keys, %v", keys, err)
	}
	return file.Bytes()
}

func TestBackupIgnoresIncompleteSnapshots(t *testing.T) {
	simulated(t, func(t *testing.T) {
		for _, c := range []struct {
			age  time.Duration
			opts client.Restoring
			want string // key, op and seconds to live
		}{
			{0, client.Restoring{}, "k0 restore 60 k1 restore 60 k2 restore 60"},
			{-time.Hour, client.Restoring{Prefix: "k1"}, "k1 restore 60"}, // the node's clock was ahead
			{30 * time.Second, client.Restoring{Overwrite: true, Prefix: "k2"}, "k2 put 30"},
			{time.Minute, client.Restoring{}, ""}, // all have expired
		} {
			b, err := client.OpenBackup(bytes.NewReader(makeBackup(t, time.Now().Add(-c.age))))
			if err != nil || b.Keys != 3 || b.Cluster != "c" {
				t.Fatalf("got %+v, %v", b, err)
			}

			var got []string
			for o, err := range b.Operations(c.opts) {
				if err != nil || o.Version != 7 || string(o.Value) != "v" || o.Type != "text/plain" {
					t.Errorf("got %+v, %v", o, err)
				}
				got = append(got, fmt.Sprintf("%s %s %.0f", o.Key, o.Op, o.TTL.Round(5*time.Second).Seconds()))
			}
			if slices.Sort(got); strings.Join(got, " ") != c.want {
				t.Errorf("%v later, %+v: got %q, want %q", c.age, c.opts, got, c.want)
			}
		}
	})
}

// Binary values are in base64. That must not make the file a third larger than the data.
func TestBackupCompressesAwayBase64Overhead(t *testing.T) {
	value := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(value)
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, `{"cluster":"c","settings":{"partitions":1},"peers":[]}`)
			return
		}
		fmt.Fprintf(w, `{"event":"snapshot","partition":0,"cluster":"c"}`+"\n"+`{"key":"k","value64":%q,"etag":"7"}`+"\n",
			base64.StdEncoding.EncodeToString(value))
	})
	var file bytes.Buffer
	if _, err := c.BackupWith(t.Context(), &file, viewless); err != nil || file.Len() > len(value)+len(value)/50 {
		t.Errorf("got a backup of %d bytes for a value of %d, %v", file.Len(), len(value), err)
	}
}

// A hung node accepts connections but never responds.
func TestBackupAndRestoreFailOverFromHungNode(t *testing.T) {
	simulated(t, func(t *testing.T) {
		healthy := fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				io.WriteString(w, `{"status":200}`+"\n")
				return
			}
			if r.URL.Path == "/dht/clock" {
				serveClock(w)
				return
			}
			fmt.Fprintln(w, `{"event":"snapshot","partition":0,"cluster":"c","time":"2026-12-23T16:40:00Z"}`+"\n"+`{"key":"k","value":"v","etag":"7"}`)
		})
		hung := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/dht/ring" {
				fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":1},"peers":[{"address":%q}]}`, healthy.Address())
				return
			}
			io.Copy(io.Discard, r.Body) // only then does net/http notice that the client hangs up
			<-r.Context().Done()
		})

		var file bytes.Buffer
		if keys, err := hung.BackupWith(t.Context(), &file, viewless); err != nil || keys != 1 {
			t.Fatalf("backup: got %d keys, %v", keys, err)
		}

		b, err := client.OpenBackup(bytes.NewReader(file.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		restored := 0
		for a, err := range hung.Restore(t.Context(), b, client.Restoring{}) {
			if restored++; err != nil || a.Status != http.StatusOK {
				t.Errorf("restore: got %+v, %v", a, err)
			}
		}
		if restored == 0 || restored != b.Keys {
			t.Errorf("%d of %d keys were restored", restored, b.Keys)
		}
	})
}

// The user learns at once why a backup is held up. A node's error is reported in preference to the connection error
// of another node.
func TestBackupReportsWhyItWaits(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/dht/ring" {
				io.WriteString(w, `{"cluster":"c","settings":{"partitions":1},"peers":[{"address":"down:1"}]}`)
				return
			}
			http.Error(w, "no quorum", http.StatusServiceUnavailable)
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.Waits = func(err error) {
			if !strings.Contains(err.Error(), "no quorum") {
				t.Errorf("got %v", err)
			}
			cancel()
		}
		if _, err := c.BackupWith(ctx, io.Discard, viewless); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}
