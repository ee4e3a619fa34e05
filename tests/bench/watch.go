package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureWatch has one client follow all keys. Others write a little, which shows how soon it is told of a
// write; then as much as they can. In the end another client catches up with all that.
func measureWatch(b *bench) {
	nodes := b.startPreloaded(false)
	all := servers(nodes...)
	w := b.startWatcher("GET", watchURL(nodes[0], "now"), "")
	checkpoint := w.awaitSynced(b)
	b.reportWatchLatency("three nodes, three copies, in memory", watchTarget{"", loadgen.HTTP{}, w, all})

	heavy := b.batchedRow(&row{load: b.load(b.numberedKeys(), 0, all...)}, batchProtocol{}).load
	writes, err := heavy.Run(b.ctx, time.Duration(b.rounds)*b.roundTime)
	b.must(err)
	events, _ := w.take()
	b.printf("%-44s%12.0f\n", "as many PUTs as there can be, in batches", writes.Rate()*batchSize)
	b.printf("%-44s%12.0f\n", "events meanwhile", float64(events)/writes.Elapsed.Seconds())

	start := time.Now()
	resumed := b.startWatcher("GET", watchURL(nodes[1], checkpoint), "")
	resumed.awaitSynced(b)
	events, _ = resumed.take()
	b.printf("%-44s%12.0f\n", "events for a client that comes back", float64(events)/time.Since(start).Seconds())
}

// watchURL returns where a node has the feed of all keys.
func watchURL(n *harness.Node, since string) string {
	return "http://" + n.Address() + "/db?watch&since=" + since
}

// watchTarget is a client that follows what others write.
type watchTarget struct {
	name     string
	protocol loadgen.Protocol
	watcher  *watcher
	servers  []server
}

// reportWatchLatency prints how soon clients are told of writes, beside how soon the writes are answered.
func (b *bench) reportWatchLatency(title string, targets ...watchTarget) {
	b.Helper()
	b.printf("\n%s: a client follows all keys\n%-44s%12s%9s%9s\n", title, "", "a second", "p50 ms", "p99 ms")
	for _, w := range targets {
		l := b.load(b.numberedKeys(), 0, w.servers...)
		l.Protocol, l.Connections, l.Think = sendTimeProtocol{w.protocol}, 16, 10*time.Millisecond // at most 1,600 requests a second
		w.watcher.take()
		writes, err := l.Run(b.ctx, time.Duration(b.rounds)*b.roundTime)
		b.must(err)
		events, latencies := w.watcher.take()
		printRow := func(name string, count int, latencies *loadgen.Histogram) {
			b.printf("%-44s%12.0f%9.2f%9.2f\n", w.name+name, float64(count)/writes.Elapsed.Seconds(),
				latencies.Quantile(0.50).Seconds()*1000, latencies.Quantile(0.99).Seconds()*1000)
		}
		printRow("a few PUTs, until they are answered", writes.Done(), writes.Latencies())
		printRow("until the client is told of them", events, &latencies)
	}
}

// sendTimeProtocol has clients put values that begin with the time at which they are sent.
type sendTimeProtocol struct{ loadgen.Protocol }

// NewCodec implements loadgen.Protocol.
func (p sendTimeProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return sendTimeCodec{p.Protocol.NewCodec(keyBytes, valueBytes)}
}

type sendTimeCodec struct{ loadgen.Codec }

// Request implements loadgen.Codec.
func (c sendTimeCodec) Request(op loadgen.Op, key []byte, _ uint64) []byte {
	return c.Codec.Request(op, key, uint64(time.Now().UnixNano()))
}

// watcher is a client that follows all keys until the part ends.
type watcher struct {
	synced chan string // the ID of the first checkpoint

	mu        sync.Mutex
	events    int               // puts since take
	latencies loadgen.Histogram // from when they were sent, if timed sent them
}

// startWatcher begins to read a feed, which has a line of JSON for one or more events.
func (b *bench) startWatcher(method, url, body string) *watcher {
	b.Helper()
	request, err := http.NewRequestWithContext(b.ctx, method, url, strings.NewReader(body))
	b.must(err)
	resp, err := http.DefaultClient.Do(request)
	b.must(err)
	b.Cleanup(func() { resp.Body.Close() })
	w := &watcher{synced: make(chan string, 1)}
	go w.read(bufio.NewReader(resp.Body))
	return w
}

func (w *watcher) read(lines *bufio.Reader) {
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		if bytes.HasPrefix(line, []byte(`{"event":"synced"`)) && len(w.synced) == 0 {
			var synced struct{ ID string }
			_ = json.Unmarshal(line, &synced)
			w.synced <- synced.ID
		}
		w.mu.Lock()
		for {
			// Values that are not text, such as the values of timed, are in base64.
			_, value, found := bytes.Cut(line, []byte(`"value`))
			if !found {
				break
			}
			w.events++
			_, line, _ = bytes.Cut(value, []byte(`":"`))
			const nonceLen = 12 // characters with the stamp in them
			if nonce, err := base64.StdEncoding.AppendDecode(nil, line[:min(nonceLen, len(line))]); err == nil && len(nonce) > loadgen.NonceBytes {
				w.latencies.Add(time.Since(time.Unix(0, int64(binary.LittleEndian.Uint64(nonce)))))
			}
		}
		w.mu.Unlock()
	}
}

func (w *watcher) awaitSynced(b *bench) string {
	b.Helper()
	select {
	case id := <-w.synced:
		return id
	case <-time.After(time.Minute):
		b.Fatalf("a feed has told nothing for a minute")
	}
	return ""
}

// take returns how many puts the feed has told since the last call, and how soon.
func (w *watcher) take() (events int, latencies loadgen.Histogram) {
	w.mu.Lock()
	defer w.mu.Unlock()
	events, latencies = w.events, w.latencies
	w.events, w.latencies = 0, loadgen.Histogram{}
	return events, latencies
}
