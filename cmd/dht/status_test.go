package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi"
)

func TestStatusForPeopleAndPrograms(t *testing.T) {
	n := serve(t, []string{"DHT_NAME=peer1", "DHT_PARTITIONS=8", "DHT_REPLICAS=2"})
	if ready := n.at(t, "", "ready", "--wait"); ready.status != exitOK {
		t.Fatalf("dht ready --wait: %+v", ready)
	}
	status := n.at(t, "", "status")
	for _, word := range []string{"healthy: ", "1 node, 8 partitions with 1 replica each (2 with more nodes)", "peer1", n.address, "up"} {
		if status.status != exitOK || !strings.Contains(status.stdout, word) {
			t.Errorf("dht status: exit status %d, no %q in\n%s", status.status, word, status.stdout)
		}
	}
	if place := n.at(t, "", "where", "k"); !strings.Contains(place.stdout, "primary peer1 ("+n.address+"), followers none") {
		t.Errorf("dht where k: got %q", place.stdout)
	}
	for _, args := range [][]string{{"where", "k", "-o", "json"}, {"status", "-o", "json"}} {
		if got := n.at(t, "", args...); got.status != exitOK || !json.Valid([]byte(got.stdout)) {
			t.Errorf("%s: got %+v, want JSON", quoted(args), got)
		}
	}
	n.at(t, "", "peers").expect(t, "dht peers", exitOK, "peer1\n")
	n.at(t, "", "peers", "-o", "json").expect(t, "dht peers -o json", exitOK, "[\n  \"peer1\"\n]\n")
	n.at(t, "", "leave").expect(t, "dht leave, alone", exitOK, "")
}

func TestWhereNamesTheZones(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"partition":7,"primary":{"id":"1","name":"p","address":"h:1","zone":"a"},
			"in_sync":[{"id":"1","name":"p","zone":"a"},{"id":"2","name":"q","zone":"b"},{"id":"3","name":"r"}]}`)
	}))
	defer peer.Close()
	command(t, "", nil, "where", "k", "--addr", peer.Listener.Addr().String()).expect(t, "dht where", exitOK,
		"partition 7: primary p (a, h:1), followers q (b) r\n")
}

func TestWhereSaysThatThePrimaryIsDown(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"partition":7,"primary":{"id":"1","name":"p","address":"h:1","state":"down"},"in_sync":[{"id":"1"}]}`)
	}))
	defer peer.Close()
	command(t, "", nil, "where", "k", "--addr", peer.Listener.Addr().String()).expect(t, "dht where", exitOK,
		"partition 7: primary p (h:1), followers none; p is down\n")
}

// oneDown is a status as a node answers it, a second after another one.
const oneDown = `{"cluster":"0000000000000001","name":"prod\u001b[0m","health":"degraded","summary":"all keys can be read","reasons":["b is down"],"partitions":8,"replicas":2,"lacking":{"1":8},
	"keys":1200,"copying":{"copies":4,"bytes_left":5242880,"seconds_left":90},"latencies":[0.001,0.01],
	"events":[{"at":"2026-01-01T12:00:00Z","name":"c","what":"has left","by":"ops (10.0.0.9)"}],
	"usage":{"hot_keys":[{"key":"users/7","rate":120.4},{"key64":"AA==","rate":80}],
		"clients":[{"name":"web","address":"10.0.0.5","connections":12},{"address":"10.0.0.6","connections":3}]},"nodes":[
	{"name":"a","id":"0000000000000001","state":"up","answers":true,"copies":4,"target":8,"weight":3,"started":"2026-01-01T00:00:00Z","at":"2026-01-02T00:00:01Z",
	 "address":"10.0.0.1:9876","stored":123456789,"disk":{"free":56789012345,"total":283945061725},
	 "memory":{"used":2097152,"limit":1073741824},"requests":{"read":{"requests":300,"failed":0,"buckets":[290,8,2]},"write":{"requests":7,"failed":7,"buckets":[0,0,7]}}},
	{"name":"b","id":"0000000000000002","state":"down","answers":false}]}`

const before = `{"nodes":[{"name":"a","id":"0000000000000001","started":"2026-01-01T00:00:00Z","at":"2026-01-02T00:00:00Z",
	"requests":{"read":{"requests":100,"buckets":[100,0,0]}}}]}`

func TestStatusOfAClusterThatIsNotHealthy(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(oneDown)) }))
	defer peer.Close()
	address := "DHT_ADDR=" + strings.TrimPrefix(peer.URL, "http://")
	got := command(t, "", []string{address}, "status")
	for _, want := range []string{"degraded: all keys can be read\n", "\ncluster prod", "\n  b is down\n", "4 replicas are still to be built (about 5.0M), which takes about 1m30s", "about 1200 keys\n", "ADDRESS        WEIGHT\n", ":9876  3\n", "c has left, requested by ops (10.0.0.9)\n", "4/8", "2.0M/1.0G", "118M", "53G 20%"} {
		if got.status != exitError || !strings.Contains(got.stdout, want) {
			t.Errorf("got exit status %d, no %q in\n%s", got.status, want, got.stdout)
		}
	}
	for line := range strings.Lines(got.stdout) {
		if len(line) > 80 {
			t.Errorf("too wide for a terminal: %s", line)
		}
	}
	for _, c := range []struct {
		environment []string
		coloured    bool
	}{{[]string{address}, true}, {[]string{address, "NO_COLOR=1"}, false}} {
		var shown bytes.Buffer
		p := &program{stdout: &screen{to: &shown}, stderr: &shown, lookup: lookupIn(c.environment)}
		p.run(t.Context(), []string{"status"})
		if coloured := strings.Contains(shown.String(), red+"b"); coloured != c.coloured || !strings.Contains(shown.String(), "prod%1B[0m") {
			t.Errorf("with %q on a terminal: got %q", c.environment, &shown)
		}
	}
}

func TestStatusShowsZones(t *testing.T) {
	s := &node.Status{Health: node.Healthy, Name: "prod", Notes: []string{"zone a is needed; start a node in a third zone"},
		Nodes: []node.NodeStatus{{Name: "p", Zone: "a", State: node.NodeDown}, {Name: "q", Zone: "b", State: node.NodeDown}}}
	show := func() string {
		d := (&program{lookup: lookupIn(nil)}).newPicture()
		d.addSummary(s)
		d.addNodes(s, nil)
		return d.drawn.String()
	}
	for _, want := range []string{"2 nodes in 2 zones\n  zone a is needed\n    start a node in a third zone\n", "NODE  ZONE  STATE", "p     a     down"} {
		if got := show(); !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	s.Nodes[1].Zone = ""
	if got := show(); !strings.Contains(got, "2 nodes\n") || !strings.Contains(got, "q     -     down") {
		t.Errorf("a node without a zone:\n%s", got)
	}
	s.Nodes[0].Zone, s.Notes = "", nil
	if got := show(); strings.Contains(strings.ToLower(got), "zone") {
		t.Errorf("a cluster without zones hears of them:\n%s", got)
	}
}

func TestTopShowsTheLoadSinceTheLastPicture(t *testing.T) {
	now, last := new(node.Status), new(node.Status)
	for text, into := range map[string]*node.Status{oneDown: now, before: last} {
		if err := json.Unmarshal([]byte(text), into); err != nil {
			t.Fatal(err)
		}
	}
	d := (&program{lookup: lookupIn(nil)}).newPicture()
	d.addNodes(now, last)
	shown := d.drawn.String()
	for line := range strings.Lines(shown) {
		if len(line) > 80 {
			t.Errorf("too wide for a terminal: %s", line)
		}
	}
	d.page.width = 40
	d.addUsage(&now.Usage)
	if got := strings.TrimPrefix(d.drawn.String(), shown); got != "hot keys: users/7 120/s, %00 80/s\nclients: web 10.0.0.5 (12)\n" {
		t.Errorf("who uses the cluster: got %q", got)
	}
	a := strings.Fields(strings.Split(shown, "\n")[1])
	if got := strings.Join(a[2:], " "); got != "200 <10ms 7 longer 7 2.0M/1.0G" {
		t.Errorf("got %s in\n%s, want 200 reads a second, 7 writes, and how long they took", got, shown)
	}
}

// A node of a large cluster uses the reports of the others for some seconds. Their load must not vanish meanwhile.
func TestTopKeepsTheLoadOfANodeWhoseReportIsNotNew(t *testing.T) {
	status := func(second int64, requests uint64) *node.Status {
		report := &node.NodeReport{At: time.Unix(second, 0), Requests: map[string]*httpapi.Load{"read": {Requests: requests}}}
		return &node.Status{Nodes: []node.NodeStatus{{ID: 1, NodeReport: report}}}
	}
	last := status(0, 0)
	before := last
	for i, c := range []struct {
		s    *node.Status
		rate float64
	}{{status(6, 600), 100}, {status(6, 600), 100}, {status(6, 600), 100}, {status(12, 900), 50}} {
		before, last = earlierReports(c.s, last, before), c.s
		if got := loadSince(before, &c.s.Nodes[0]).reads.rate; got != c.rate {
			t.Errorf("picture %d: got %v reads a second, want %v", i+1, got, c.rate)
		}
	}
}

// The first pictures of a large cluster have the load of the asked node alone. It must not count as the sum.
func TestTopShowsNoSumOfSomeNodes(t *testing.T) {
	status := func(second int64) *node.Status {
		return &node.Status{Nodes: []node.NodeStatus{
			{Name: "a", ID: 1, NodeReport: &node.NodeReport{At: time.Unix(second, 0)}},
			{Name: "b", ID: 2, NodeReport: &node.NodeReport{At: time.Unix(0, 0)}},
		}}
	}
	d := (&program{lookup: lookupIn(nil)}).newPicture()
	d.addNodes(status(2), status(0))
	if got := strings.Join(strings.Fields(strings.Split(d.drawn.String(), "\n")[3]), " "); got != "all - - - - -" {
		t.Errorf("got %q, want no sum", got)
	}
}

// The node that dht top asks is gone after its first answer. That had the address of another one.
func TestTopGoesOnWithAnotherNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, strings.Replace(oneDown, "b is down", "the first node is down", 1))
		time.AfterFunc(100*time.Millisecond, cancel)
	}))
	defer second.Close()
	gone := false
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if gone {
			panic(http.ErrAbortHandler)
		}
		gone = true
		io.WriteString(w, strings.Replace(oneDown, "10.0.0.1:9876", strings.TrimPrefix(second.URL, "http://"), 1))
	}))
	defer first.Close()
	var shown bytes.Buffer
	p := &program{stdout: &screen{to: &shown}, stderr: &shown, lookup: lookupIn(nil)}
	status := p.run(ctx, []string{"top", "--addr", strings.TrimPrefix(first.URL, "http://")})
	pictures := strings.Split(shown.String(), "\x1b[H")[1:]
	if status != exitOK || len(pictures) != 2 || !strings.Contains(pictures[1], "the first node is down") {
		t.Errorf("got exit status %d and %d pictures:\n%s", status, len(pictures), &shown)
	}
}
