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

// measureFeed has one client follow all keys. Others write a little, which shows how soon it is told of a
// write; then as much as they can. In the end another client catches up with all that.
func measureFeed(b *bench) {
	nodes := b.startFull(false)
	all := servers(nodes...)
	f := b.follow("GET", feedOf(nodes[0], "now"), "")
	begun := f.awaitSynced(b)
	b.reportFeeds("three nodes, three copies, in memory", feeding{"", loadgen.HTTP{}, f, all})

	heavy := b.togetherWith(&line{load: b.load(b.numbered(), 0, all...)}, batches{}).load
	writes, err := heavy.Run(b.ctx, time.Duration(b.rounds)*b.time)
	b.must(err)
	told, _ := f.take()
	b.printf("%-44s%12.0f\n", "as many PUTs as there can be, in batches", writes.Rate()*together)
	b.printf("%-44s%12.0f\n", "events meanwhile", float64(told)/writes.Elapsed.Seconds())

	late := time.Now()
	again := b.follow("GET", feedOf(nodes[1], begun), "")
	again.awaitSynced(b)
	told, _ = again.take()
	b.printf("%-44s%12.0f\n", "events for a client that comes back", float64(told)/time.Since(late).Seconds())
}

// feedOf returns where a node has the feed of all keys.
func feedOf(n *harness.Node, since string) string {
	return "http://" + n.Address() + "/db?watch&since=" + since
}

// feeding is a client that follows what others write.
type feeding struct {
	name     string
	dialect  loadgen.Protocol
	follower *follower
	writers  []server
}

// reportFeeds prints how soon clients are told of writes, beside how soon the writes are answered.
func (b *bench) reportFeeds(title string, feeds ...feeding) {
	b.Helper()
	b.printf("\n%s: a client follows all keys\n%-44s%12s%9s%9s\n", title, "", "a second", "p50 ms", "p99 ms")
	for _, f := range feeds {
		l := b.load(b.numbered(), 0, f.writers...)
		l.Protocol, l.Connections, l.Think = timed{f.dialect}, 16, 10*time.Millisecond // at most 1,600 requests a second
		f.follower.take()
		writes, err := l.Run(b.ctx, time.Duration(b.rounds)*b.time)
		b.must(err)
		told, times := f.follower.take()
		row := func(name string, count int, times *loadgen.Histogram) {
			b.printf("%-44s%12.0f%9.2f%9.2f\n", f.name+name, float64(count)/writes.Elapsed.Seconds(),
				times.Quantile(0.50).Seconds()*1000, times.Quantile(0.99).Seconds()*1000)
		}
		row("a few PUTs, until they are answered", writes.Done(), writes.Latencies())
		row("until the client is told of them", told, &times)
	}
}

// timed has clients put values that begin with the time at which they are sent.
type timed struct{ loadgen.Protocol }

// NewCodec implements loadgen.Protocol.
func (d timed) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return timedSpeaker{d.Protocol.NewCodec(keyBytes, valueBytes)}
}

type timedSpeaker struct{ loadgen.Codec }

// Request implements loadgen.Codec.
func (s timedSpeaker) Request(op loadgen.Op, key []byte, _ uint64) []byte {
	return s.Codec.Request(op, key, uint64(time.Now().UnixNano()))
}

// follower is a client that follows all keys until the part ends.
type follower struct {
	synced chan string // the ID of the first checkpoint

	mu    sync.Mutex
	told  int               // puts since take
	times loadgen.Histogram // from when they were sent, if timed sent them
}

// follow begins to read a feed, which has a line of JSON for one or more events.
func (b *bench) follow(method, address, body string) *follower {
	b.Helper()
	request, err := http.NewRequestWithContext(b.ctx, method, address, strings.NewReader(body))
	b.must(err)
	resp, err := http.DefaultClient.Do(request)
	b.must(err)
	b.Cleanup(func() { resp.Body.Close() })
	f := &follower{synced: make(chan string, 1)}
	go f.read(bufio.NewReader(resp.Body))
	return f
}

func (f *follower) read(lines *bufio.Reader) {
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		if bytes.HasPrefix(line, []byte(`{"event":"synced"`)) && len(f.synced) == 0 {
			var synced struct{ ID string }
			_ = json.Unmarshal(line, &synced)
			f.synced <- synced.ID
		}
		f.mu.Lock()
		for {
			// Values that are not text, such as the values of timed, are in base64.
			_, value, found := bytes.Cut(line, []byte(`"value`))
			if !found {
				break
			}
			f.told++
			_, line, _ = bytes.Cut(value, []byte(`":"`))
			const stamped = 12 // characters with the stamp in them
			if stamp, err := base64.StdEncoding.AppendDecode(nil, line[:min(stamped, len(line))]); err == nil && len(stamp) > loadgen.NonceBytes {
				f.times.Add(time.Since(time.Unix(0, int64(binary.LittleEndian.Uint64(stamp)))))
			}
		}
		f.mu.Unlock()
	}
}

func (f *follower) awaitSynced(b *bench) string {
	b.Helper()
	select {
	case id := <-f.synced:
		return id
	case <-time.After(time.Minute):
		b.Fatalf("a feed has told nothing for a minute")
	}
	return ""
}

// take returns how many puts the feed has told since the last call, and how soon.
func (f *follower) take() (told int, times loadgen.Histogram) {
	f.mu.Lock()
	defer f.mu.Unlock()
	told, times = f.told, f.times
	f.told, f.times = 0, loadgen.Histogram{}
	return told, times
}
