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

// measureWatch has one client watch all keys. It measures the latency of events under a light write load, and their
// throughput under the heaviest. Finally a second client resumes from the start, and catches up.
func measureWatch(b *bench) {
	nodes := b.startPreloaded(false)
	all := servers(nodes...)
	w := b.startWatcher("GET", watchURL(nodes[0], "now"), "")
	checkpoint := w.awaitSynced(b)
	b.reportWatchLatency("three nodes, three replicas, in memory", watchTarget{"", loadgen.HTTP{}, w, all})

	heavy := b.batchedRow(&row{load: b.load(b.numberedKeys(), 0, all...)}, batchProtocol{}).load
	writes, err := heavy.Run(b.ctx, time.Duration(b.rounds)*b.roundTime)
	b.must(err)
	events, _ := w.take()
	b.printf("%-44s%12.0f\n", "PUTs in batches, at full load", writes.Rate()*batchSize)
	b.printf("%-44s%12.0f\n", "events meanwhile", float64(events)/writes.Elapsed.Seconds())

	start := time.Now()
	resumed := b.startWatcher("GET", watchURL(nodes[1], checkpoint), "")
	resumed.awaitSynced(b)
	events, _ = resumed.take()
	b.printf("%-44s%12.0f\n", "events for a client that resumes", float64(events)/time.Since(start).Seconds())
}

// watchURL returns the URL of a watch of all keys.
func watchURL(n *harness.Node, since string) string {
	return "http://" + n.Address() + "/db?watch&since=" + since
}

// watchTarget is a system under test: a watcher of it, and the servers to write to.
type watchTarget struct {
	name     string
	protocol loadgen.Protocol
	watcher  *watcher
	servers  []server
}

// reportWatchLatency prints the latency of writes, and the latency from a write to its event.
func (b *bench) reportWatchLatency(title string, targets ...watchTarget) {
	b.Helper()
	b.printf("\n%s: a client watches all keys\n%-44s%12s%9s%9s\n", title, "", "a second", "p50 ms", "p99 ms")
	for _, w := range targets {
		l := b.load(b.numberedKeys(), 0, w.servers...)
		l.Protocol = sendTimeProtocol{w.protocol}
		l.Connections, l.Think = 16, 10*time.Millisecond // at most 1,600 requests a second

		w.watcher.take()
		writes, err := l.Run(b.ctx, time.Duration(b.rounds)*b.roundTime)
		b.must(err)
		events, latencies := w.watcher.take()

		printRow := func(name string, count int, latencies *loadgen.Histogram) {
			b.printf("%-44s%12.0f%9.2f%9.2f\n", w.name+name, float64(count)/writes.Elapsed.Seconds(),
				latencies.Quantile(0.50).Seconds()*1000, latencies.Quantile(0.99).Seconds()*1000)
		}
		printRow("a few PUTs, until the response", writes.Done(), writes.Latencies())
		printRow("until the event arrives", events, &latencies)
	}
}

// sendTimeProtocol replaces the nonce of each value with the time of sending, from which a watcher computes the latency.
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

// watcher reads a watch of all keys until the scope ends.
type watcher struct {
	synced chan string // receives the ID of the first checkpoint

	mu        sync.Mutex
	events    int               // put events since the last take
	latencies loadgen.Histogram // meaningful only for values of sendTimeProtocol
}

// startWatcher opens a watch, of ours or of etcd. Both stream lines of JSON, each with one or more events.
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
			// Binary values, such as those of sendTimeProtocol, are in base64.
			_, value, found := bytes.Cut(line, []byte(`"value`))
			if !found {
				break
			}
			w.events++

			_, line, _ = bytes.Cut(value, []byte(`":"`))
			const nonceLen = 12 // the base64 characters that cover the time of sending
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
		b.Fatalf("the watch has not synced within a minute")
	}
	return ""
}

// take returns the number and the latencies of the events since the last call.
func (w *watcher) take() (events int, latencies loadgen.Histogram) {
	w.mu.Lock()
	defer w.mu.Unlock()
	events, latencies = w.events, w.latencies
	w.events, w.latencies = 0, loadgen.Histogram{}
	return events, latencies
}
