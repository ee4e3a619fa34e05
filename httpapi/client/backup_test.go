package client_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

const ringOfThree = `{"cluster":"c","settings":{"partitions":3},"peers":[]}`

// backedUp returns a backup of three partitions. Reading the second one breaks off twice, when the node has
// sent a key that is gone the next time.
func backedUp(t *testing.T, snapshotTime time.Time) []byte {
	t.Helper()
	asked := 0
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, ringOfThree)
			return
		}
		p := r.URL.Query().Get("partition")
		fmt.Fprintf(w, `{"event":"snapshot","partition":%s,"cluster":"c","time":%q}`+"\n", p, snapshotTime.Format(time.RFC3339))
		fmt.Fprintf(w, `{"key":"k%s","value":"v","etag":"7","type":"text/plain","ttl":60}`+"\n", p)
		if p == "1" {
			if asked++; asked <= 2 {
				fmt.Fprintf(w, `{"key":"gone","value":"v","etag":"7"}`+"\n"+`{"key":"half`)
				http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			}
		}
	})
	var file bytes.Buffer
	keys, err := c.Backup(t.Context(), &file, func(partitions, of, keys int) {
		if of != 3 || keys != partitions {
			t.Errorf("progress: got %d keys of %d in %d partitions", keys, partitions, of)
		}
	})
	if err != nil || keys != 3 {
		t.Fatalf("got %d keys, %v", keys, err)
	}
	return file.Bytes()
}

func TestABackupHasOnlyWholePartitions(t *testing.T) {
	for _, c := range []struct {
		age  time.Duration
		what client.Restoring
		want string // key, op and seconds to live
	}{
		{0, client.Restoring{}, "k0 restore 60 k1 restore 60 k2 restore 60"},
		{-time.Hour, client.Restoring{Prefix: "k1"}, "k1 restore 60"}, // the clock of the machine was ahead
		{30 * time.Second, client.Restoring{Overwrite: true, Prefix: "k2"}, "k2 put 30"},
		{time.Minute, client.Restoring{}, ""}, // their time is over
	} {
		b, err := client.OpenBackup(bytes.NewReader(backedUp(t, time.Now().Add(-c.age))))
		if err != nil || b.Keys != 3 || b.Cluster != "c" {
			t.Fatalf("got %+v, %v", b, err)
		}
		var got []string
		for o, err := range b.Operations(c.what) {
			if err != nil || o.Version != 7 || string(o.Value) != "v" || o.Type != "text/plain" {
				t.Errorf("got %+v, %v", o, err)
			}
			got = append(got, fmt.Sprintf("%s %s %.0f", o.Key, o.Op, o.TTL.Round(5*time.Second).Seconds()))
		}
		if slices.Sort(got); strings.Join(got, " ") != c.want {
			t.Errorf("%v later, %+v: got %q, want %q", c.age, c.what, got, c.want)
		}
	}
}

// Binary values are in base64. That must not make the file a third larger than the data.
func TestABackupOfRandomBytesIsAsLargeAsThey(t *testing.T) {
	value := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(value)
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, `{"cluster":"c","settings":{"partitions":1},"peers":[]}`)
			return
		}
		fmt.Fprintf(w, `{"event":"snapshot","partition":0,"cluster":"c"}`+"\n"+`{"key":"k","value64":%q,"etag":"7"}`+"\n",
			base64.StdEncoding.EncodeToString(value))
	})
	var file bytes.Buffer
	if _, err := c.Backup(t.Context(), &file, func(int, int, int) {}); err != nil || file.Len() > len(value)+len(value)/50 {
		t.Errorf("got a backup of %d bytes for a value of %d, %v", file.Len(), len(value), err)
	}
}

// A node that is frozen takes connections, and says nothing.
func TestLongABackupIsTakenAndRestoredThroughAnotherNodeWhenOneHangs(t *testing.T) {
	t.Parallel()
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			io.WriteString(w, `{"status":200}`+"\n")
			return
		}
		fmt.Fprintln(w, `{"event":"snapshot","partition":0,"cluster":"c","time":"2026-12-23T16:40:00Z"}`+"\n"+`{"key":"k","value":"v","etag":"7"}`)
	}))
	defer healthy.Close()
	hangs := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":1},"peers":[{"address":%q}]}`, strings.TrimPrefix(healthy.URL, "http://"))
			return
		}
		io.Copy(io.Discard, r.Body) // then net/http notices when the client hangs up
		<-r.Context().Done()
	})
	var file bytes.Buffer
	if keys, err := hangs.Backup(t.Context(), &file, func(int, int, int) {}); err != nil || keys != 1 {
		t.Fatalf("backup: got %d keys, %v", keys, err)
	}
	b, err := client.OpenBackup(bytes.NewReader(file.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	restored := 0
	for a, err := range hangs.Restore(t.Context(), b, client.Restoring{}) {
		if restored++; err != nil || a.Status != http.StatusOK {
			t.Errorf("restore: got %+v, %v", a, err)
		}
	}
	if restored == 0 || restored != b.Keys {
		t.Errorf("%d of %d keys were restored", restored, b.Keys)
	}
}

// A user learns at once why a backup does not go on. The answer of a node is reported, and not that another
// node is down.
func TestABackupSaysWhatItWaitsFor(t *testing.T) {
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, `{"cluster":"c","settings":{"partitions":1},"peers":[{"address":"localhost:1"}]}`)
			return
		}
		http.Error(w, "no majority", http.StatusServiceUnavailable)
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c.Waits = func(err error) {
		if !strings.Contains(err.Error(), "no majority") {
			t.Errorf("got %v", err)
		}
		cancel()
	}
	if _, err := c.Backup(ctx, io.Discard, func(int, int, int) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestEveryDamageOfABackupIsFound(t *testing.T) {
	whole := backedUp(t, time.Now())
	content := func(b *client.OpenedBackup) (text string) {
		for o, err := range b.Operations(client.Restoring{}) {
			text += fmt.Sprint(o.Key, o.Version, string(o.Value), o.Type, err)
		}
		return text
	}
	b, err := client.OpenBackup(bytes.NewReader(whole))
	if err != nil {
		t.Fatal(err)
	}
	want := content(b)
	for at := range whole {
		if _, err := client.OpenBackup(bytes.NewReader(whole[:at])); !errors.Is(err, client.ErrDamaged) {
			t.Errorf("cut off at %d of %d: got %v", at, len(whole), err)
		}
		changed := bytes.Clone(whole)
		changed[at] ^= 1 << (at % 8)
		b, err := client.OpenBackup(bytes.NewReader(changed)) // some bits of a head mean nothing
		if !errors.Is(err, client.ErrDamaged) && (err != nil || content(b) != want) {
			t.Errorf("a bit changed at %d of %d: got %v", at, len(whole), err)
		}
	}
	if _, err := client.OpenBackup(bytes.NewReader(append(bytes.Clone(whole), whole...))); !errors.Is(err, client.ErrDamaged) {
		t.Errorf("one behind the other: got %v", err)
	}
}

// fileOf returns a backup that has these lines, and an end with their hash.
func fileOf(t *testing.T, lines []byte, keys int) io.ReadSeeker {
	var file bytes.Buffer
	z, err := zstd.NewWriter(&file, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(z, `%s{"event":"end","keys":%d,"sha256":"%x"}`+"\n", lines, keys, sha256.Sum256(lines))
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(file.Bytes())
}

// FuzzBackup makes a file of any lines, whose hash is right.
func FuzzBackup(f *testing.F) {
	const head = `{"event":"backup","format":1,"partitions":2,"time":"2026-12-23T16:40:00Z"}` + "\n"
	f.Add([]byte(head), 0)
	f.Add([]byte(head+`{"event":"snapshot","partition":0,"time":"2026-12-23T16:40:00Z"}`+"\n"+`{"key":"k","value":"v","etag":"7","ttl":5}`+"\n"+
		`{"event":"snapshot","partition":1,"time":"2026-12-23T16:40:00Z"}`+"\n"), 1)
	f.Fuzz(func(t *testing.T, lines []byte, keys int) {
		b, err := client.OpenBackup(fileOf(t, lines, keys))
		if err != nil {
			return
		}
		got := 0
		for range b.Operations(client.Restoring{}) {
			got++
		}
		if got > max(keys, 1) { // one is for an error
			t.Errorf("a backup of %d keys has %d: %q", keys, got, lines)
		}
	})
}

// An operation is sent again if no node could carry it out, or if its outcome is unknown. The first attempt
// may have written k0, so a later version has the value of the backup.
func TestARestoreGoesOnUntilEachKeyHasAnAnswer(t *testing.T) {
	lines := `{"event":"backup","format":1,"partitions":1,"time":"2026-12-23T16:40:00Z"}` + "\n" +
		`{"event":"snapshot","partition":0,"time":"2026-12-23T16:40:00Z"}` + "\n"
	for i := range 3 {
		lines += fmt.Sprintf(`{"key":"k%d","value":"v","etag":"7"}`+"\n", i)
	}
	b, err := client.OpenBackup(fileOf(t, []byte(lines), 3))
	if err != nil {
		t.Fatal(err)
	}
	var sent []string
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			io.WriteString(w, ringOfThree)
			return
		}
		if r.URL.Path == "/readyz" {
			return
		}
		if key, isGet := strings.CutPrefix(r.URL.Path, "/db/"); isGet {
			io.WriteString(w, map[string]string{"k0": "v", "k2": "other"}[key])
			return
		}
		body, _ := io.ReadAll(r.Body)
		var keys string
		for line := range bytes.Lines(body) {
			o, err := record.ParseOperation(line)
			if err != nil || o.Op != "restore" {
				t.Errorf("got %s, %v", line, err)
			}
			keys += o.Key
		}
		sent = append(sent, keys)
		switch len(sent) {
		case 1:
			panic(http.ErrAbortHandler)
		case 2:
			io.WriteString(w, `{"status":504,"outcome":"unknown","line":1,"detail":"d","key":"k0"}`+"\n"+`{"status":200}`+"\n")
		case 3: // the node leaves its cluster
			io.WriteString(w, `{"status":421,"line":1,"detail":"d","key":"k0"}`+"\n"+`{"status":412}`+"\n")
		default:
			io.WriteString(w, strings.Repeat(`{"status":412}`+"\n", strings.Count(keys, "k")))
		}
	})
	var got []int
	for a, err := range c.Restore(t.Context(), b, client.Restoring{}) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, a.Status)
	}
	if fmt.Sprint(sent, got) != "[k0k1k2 k0k1k2 k0k2 k0] [200 412 200]" {
		t.Errorf("sent %q, and got the answers %v", sent, got)
	}
}
