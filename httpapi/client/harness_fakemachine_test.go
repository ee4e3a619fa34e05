package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/client"
)

// behavior configures a machine's faults. The zero value is a healthy node.
type behavior struct {
	frozen   bool             // never respond
	down     bool             // break every connection
	bypassed bool             // send DHT-Sick, as a slow node does
	delay    time.Duration    // delay of every response
	work     time.Duration    // extra delay of requests for keys
	cluster  string           // if not empty, the machine is in another cluster
	keys     http.HandlerFunc // replaces serveKeys
}

// machine is a fake node whose behavior a test controls.
type machine struct {
	address string

	mu       sync.Mutex
	behavior behavior
	paths    []string // request paths since the last call of set
}

// machines is a three-node cluster in simulated time. Machine c is the primary of the only partition.
type machines struct {
	t       *testing.T
	network *client.PipeNetwork
	a, b, c *machine
}

func withMachines(t *testing.T, test func(t *testing.T, m *machines)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &machines{t, client.NewPipeNetwork(t), new(machine), new(machine), new(machine)}
		for _, one := range []*machine{m.a, m.b, m.c} {
			one.address = m.network.Serve(one)
		}
		test(t, m)
	})
}

// grow adds machines until there are size in total, and returns them all.
func (m *machines) grow(size int) []*machine {
	all := []*machine{m.a, m.b, m.c}
	for len(all) < size {
		one := new(machine)
		one.address = m.network.Serve(one)
		all = append(all, one)
	}
	return all
}

// clientOf returns a Client that has the addresses of these machines.
func (m *machines) clientOf(all []*machine) *client.Client {
	var addresses []string
	for _, one := range all {
		addresses = append(addresses, one.address)
	}
	return m.network.Client(addresses[0], addresses[1:]...)
}

func setAll(all []*machine, a behavior) {
	for _, one := range all {
		one.set(a)
	}
}

// clientAtA returns a Client for a and b that prefers a. It delays b's responses while the Client measures both.
func (m *machines) clientAtA() *client.Client {
	m.b.set(behavior{delay: 50 * time.Millisecond})
	c := m.network.Client(m.a.address, m.b.address)
	m.read(c, 1)
	time.Sleep(client.RebalanceAfter)
	m.read(c, 1)
	time.Sleep(time.Second)
	m.a.set(behavior{})
	m.b.set(behavior{})
	return c
}

// read makes reads that must succeed, ten a second.
func (m *machines) read(c *client.Client, times int) {
	m.t.Helper()
	for range times {
		if _, err := c.Get(m.t.Context(), "k"); err != nil {
			m.t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// within returns a context that is cancelled after d. It has no deadline, because a deadline would make the Client
// hedge sooner.
func (m *machines) within(d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(m.t.Context())
	time.AfterFunc(d, cancel)
	return ctx
}

func (m *machines) deadline(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(m.t.Context(), d)
	m.t.Cleanup(cancel)
	return ctx
}

func (m *machine) set(a behavior) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.behavior = a
	m.paths = nil
}

// count returns how many requests since the last set have had a path with this prefix.
func (m *machine) count(prefix string) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, path := range m.paths {
		if strings.HasPrefix(path, prefix) {
			n++
		}
	}
	return n
}

func (m *machine) expect(t *testing.T, prefix string, want int) {
	t.Helper()
	if got := m.count(prefix); got != want {
		t.Errorf("%s got %d requests for %s, want %d", m.address, got, prefix, want)
	}
}

func (m *machine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	m.mu.Lock()
	a := m.behavior
	m.paths = append(m.paths, r.URL.Path)
	m.mu.Unlock()

	if a.frozen {
		<-r.Context().Done()
	}
	if a.frozen || a.down {
		panic(http.ErrAbortHandler)
	}
	time.Sleep(a.delay)
	if a.bypassed {
		w.Header().Set("DHT-Sick", "pauses")
	}
	cluster := "c" + a.cluster
	w.Header().Set("DHT-Cluster", cluster)

	switch wanted := r.Header.Get("DHT-Cluster"); {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"cluster":%q,"level":14,"peers":[{"id":"c","name":"c","address":"node2:1"}],"table":[{"primary":"c"}]}`, cluster)
	case r.URL.Path == "/dht/clock":
		serveClock(w)
	case !strings.HasPrefix(r.URL.Path, "/db"):
	case wanted != "" && wanted != "*" && wanted != cluster:
		w.WriteHeader(http.StatusMisdirectedRequest)
	case a.keys != nil:
		a.keys(w, r)
	default:
		time.Sleep(a.work)
		serveKeys(w, r)
	}
}

func serveClock(w io.Writer) { fmt.Fprintf(w, `{"microseconds":%d}`, time.Now().UnixMicro()) }

func serveKeys(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("DHT-Served-By", "c; partition=0; ring=1")
	w.Header().Set("ETag", `"7"`)
	switch query := r.URL.Query(); {
	case query.Has("watch"):
		fmt.Fprintf(w, `{"event":"synced","id":%q}`+"\n", r.Host)
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	case query.Has("snapshot"):
		fmt.Fprintln(w, `{"event":"snapshot","partition":0,"cluster":"c","time":"2026-12-23T16:40:00Z","end":" "}`)
		fmt.Fprintln(w, `{"key":"k","value":"1","etag":"7"} `)
	case query.Has("limit"):
		fmt.Fprintln(w, `{"key":"k"}`)
	case r.URL.Path == "/db":
		fmt.Fprintln(w, `{"status":200}`)
	default:
		fmt.Fprint(w, "1")
	}
}
