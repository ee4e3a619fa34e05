package client

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// fakeCluster is three nodes behind pipes, in simulated time. Each is the primary of two partitions. Like real
// nodes, they have a write timeout of one minute.
type fakeCluster struct {
	valueBytes  int
	unreachable bool // only the first node is reachable
	needsToken  bool // nodes require a token, except the first, whose proxy adds it

	mu        sync.Mutex
	requests  map[string]int // snapshot and batch requests, by node
	forwarded int            // partitions and keys sent to a node other than their primary
	open      map[string]int // open requests, by node
	maxBusy   int            // peak number of nodes with an open request
	restored  map[string]int
}

const fakePartitions, fakeKeys = 6, 24

func fakeNode(p int) string { return fmt.Sprintf("node%d:1", p%3) }

// start returns a Client of the first node.
func (f *fakeCluster) start(t *testing.T) *Client {
	f.requests, f.open, f.restored = make(map[string]int), make(map[string]int), make(map[string]int)
	network := NewPipeNetwork(t)
	for i := range 3 {
		if i == 0 || !f.unreachable {
			network.Serve(f)
		}
	}
	return network.Client(fakeNode(0))
}

func (f *fakeCluster) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakeCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("DHT-Cluster", "c")
	if f.needsToken && r.Host != fakeNode(0) && r.URL.Path != "/readyz" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	if r.URL.Path == "/dht/backup" {
		json.NewEncoder(w).Encode(openedCut{ID: "1", Views: slices.Repeat([]string{"view"}, fakePartitions)})
		return
	}
	if r.URL.Path != "/db" {
		ring := Ring{Cluster: "c"}
		ring.Settings.Partitions = fakePartitions
		for p := range fakePartitions {
			ring.Table = append(ring.Table, Row{Primary: fakeNode(p)})
		}
		for i := range 3 {
			ring.Peers = append(ring.Peers, Peer{ID: fakeNode(i), Address: fakeNode(i)})
		}
		json.NewEncoder(w).Encode(struct {
			Ring
			Level partition.Level `json:"level"`
		}{ring, minLevel})
		return
	}
	if r.URL.Query().Has("limit") {
		return // a restore finds no keys to skip
	}

	f.locked(func() {
		f.requests[r.Host]++
		f.open[r.Host]++
		f.maxBusy = max(f.maxBusy, len(f.open))
	})
	defer f.locked(func() {
		if f.open[r.Host]--; f.open[r.Host] == 0 {
			delete(f.open, r.Host)
		}
	})

	time.Sleep(time.Second)
	if r.Method == http.MethodPost {
		f.serveBatch(w, r)
	} else {
		f.serveSnapshot(w, r)
	}
}

func (f *fakeCluster) countForwarded(r *http.Request, p int) {
	if r.Host != fakeNode(p) {
		f.locked(func() { f.forwarded++ })
	}
}

func (f *fakeCluster) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	p, _ := strconv.Atoi(r.URL.Query().Get("partition"))
	f.countForwarded(r, p)
	fmt.Fprintf(w, `{"event":"snapshot","partition":%d,"cluster":"c","time":"2026-12-23T16:40:00Z","end":" "}`, p)
	for i, n := 0, 0; n < fakeKeys/fakePartitions; i++ {
		if key := fmt.Sprint("key", i); int(partition.Of([]byte(key), fakePartitions)) == p {
			n++
			http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Minute))
			fmt.Fprintf(w, "\n"+`{"key":%q,"value":"%s","etag":"7"}`, key, strings.Repeat("v", f.valueBytes))
		}
	}
	io.WriteString(w, " \n")
}

func (f *fakeCluster) serveBatch(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	for line := range bytes.Lines(body) {
		o, err := record.ParseOperation(line)
		if err == nil && len(o.Value) == f.valueBytes && r.Header.Get("Priority") == "u=7" {
			f.locked(func() { f.restored[o.Key]++ })
		}
		f.countForwarded(r, int(partition.Of([]byte(o.Key), fakePartitions)))
		io.WriteString(w, `{"status":200}`+"\n")
	}
}

// mustBackUp makes a backup and checks that it is complete. Its writer calls stall before the first write.
func mustBackUp(t *testing.T, c *Client, stall func()) *OpenedBackup {
	t.Helper()
	file := &slowWriter{stall: sync.OnceFunc(stall)}
	if keys, err := c.Backup(t.Context(), file, func(int, int, int) {}); err != nil || keys != fakeKeys {
		t.Fatalf("backup: got %d keys, %v", keys, err)
	}
	b, err := OpenBackup(bytes.NewReader(file.written))
	if err != nil || b.Keys != fakeKeys {
		t.Fatalf("got %+v, %v", b, err)
	}
	return b
}

type slowWriter struct {
	stall   func()
	written []byte
}

func (w *slowWriter) Write(p []byte) (int, error) {
	w.stall()
	w.written = append(w.written, p...)
	return len(p), nil
}

// restoreAll restores a backup and checks that each key is written once. It calls stall after the first result.
func (f *fakeCluster) restoreAll(t *testing.T, c *Client, b *OpenedBackup, stall func()) {
	t.Helper()
	stall = sync.OnceFunc(stall)
	results := 0
	for a, err := range c.Restore(t.Context(), b, Restoring{Parallel: true}) {
		if results++; err != nil || a.Status != http.StatusOK {
			t.Fatalf("restore: got %+v, %v", a, err)
		}
		stall()
	}
	if results != fakeKeys || len(f.restored) != fakeKeys {
		t.Errorf("%d results, and %d keys restored as background work, want %d", results, len(f.restored), fakeKeys)
	}
	for key, times := range f.restored {
		if times != 1 {
			t.Errorf("%s was restored %d times", key, times)
		}
	}
}
