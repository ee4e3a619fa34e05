package tests

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// way is how clients reach a node through a proxy.
type way struct {
	*harness.Client // asks the proxy
	node            *harness.Node
	line            *line
}

// pathlikeKeys look like paths that a program may shorten.
var pathlikeKeys = []string{"a//b", "/a", "a/", "a/../b", "./a", ".."}

// uses are what clients do with a node.
var uses = []struct {
	name string
	try  func(*way) error
}{
	{"value", func(w *way) error {
		return w.keep("/db/value", "value", "", "a", strings.Repeat("\x00\r\n\xff", 20_000))
	}},
	{"large value", func(w *way) error { return w.keep("/db/value", "value", strings.Repeat("\x00\r\n\xff", 1<<20)) }},
	{"key", func(w *way) error {
		return w.keepEach("/", "a/b", "50%", "%2F", "a b", "a+b", "café", "f\xe4", "q?x=1#y", "a;b&c", "\n")
	}},
	{"long key", func(w *way) error { return w.keepEach("/", strings.Repeat("\xff", 4096)) }},
	{"odd keys", func(w *way) error {
		return errors.Join(w.keepEach("/", pathlikeKeys...), w.keepEach("%2F", pathlikeKeys...))
	}},
	{"version", (*way).changeByVersion},
	{"pages", (*way).followLinks},
	{"batch", (*way).sendBatch},
	{"talk", (*way).talk},
	{"feed", (*way).followFeed},
	{"wait", (*way).wait},
	{"lock", (*way).lock},
	{"hang up", (*way).hangUp},
	{"once", (*way).writeOnce},
	{"backup", (*way).readSnapshots},
	{"console", (*way).useConsole},
}

// keep writes values to a path, and reads each one again. The key at the node must have it.
func (w *way) keep(path, key string, values ...string) error {
	for _, value := range values {
		if _, err := w.Do("PUT", path, []byte(value)); err != nil {
			return err
		}
		a, err := w.Do("GET", path, nil)
		if err != nil || a.Body != value {
			return fmt.Errorf("GET %s: got %d bytes, %v, want the %d that were written", path, len(a.Body), err, len(value))
		}
		if got, _, err := w.node.Get(key); err != nil || got != value {
			return fmt.Errorf("PUT %s: the key %q has %d bytes, %v, want %d", path, key, len(got), err, len(value))
		}
	}
	return nil
}

// keepEach writes each key. slash is how a slash in a key is written in the address.
func (w *way) keepEach(slash string, keys ...string) error {
	var all []error
	for _, key := range keys {
		path := strings.ReplaceAll(harness.KeyPath(key), "%2F", slash)
		all = append(all, w.keep(path, key, "through "+w.Address()+slash))
	}
	return errors.Join(all...)
}

// changeByVersion reads a value in compressed form, and writes it on the condition that it has not changed.
func (w *way) changeByVersion() error {
	page := []byte("<p>" + strings.Repeat("text ", 1000))
	if _, err := w.Do("PUT", "/db/page", page, "Content-Type", "text/html"); err != nil {
		return err
	}
	a, err := w.Do("GET", "/db/page", nil, "Accept-Encoding", "gzip")
	if err != nil {
		return err
	}
	version := a.Header.Get("ETag")
	if same, err := w.Do("GET", "/db/page", nil, "Accept-Encoding", "gzip", "If-None-Match", version); err != nil || same.Status != http.StatusNotModified {
		return fmt.Errorf("If-None-Match %s: got %d, %v", version, same.Status, err)
	}
	_, err = w.Do("PUT", "/db/page", page, "If-Match", version)
	return err
}

// followLinks reads a list by its pages.
func (w *way) followLinks() error {
	const keys = 25
	for i := range keys {
		if err := w.node.Put(fmt.Sprintf("list/%02d", i), "v"); err != nil {
			return err
		}
	}
	base, err := url.Parse("http://" + w.Address() + "/db?prefix=list/&limit=10")
	if err != nil {
		return err
	}
	listed := 0
	for link := true; link; {
		// The client adds its address, which may have a path.
		a, err := harness.NewClient(base.Host).Do("GET", base.RequestURI(), nil)
		if err != nil {
			return err
		}
		listed += strings.Count(a.Body, "\n")
		var target string
		target, _, link = strings.Cut(strings.TrimPrefix(a.Header.Get("Link"), "<"), ">")
		if base, err = base.Parse(target); err != nil {
			return err
		}
	}
	if listed != keys {
		return fmt.Errorf("%d keys are listed, want %d", listed, keys)
	}
	return nil
}

// sendBatch writes many keys by one request.
func (w *way) sendBatch() error {
	const lines = 3000
	var batch bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&batch, `{"key":"batch/%d","value":"%[1]d"}`+"\n", i)
	}
	a, err := w.Do("POST", "/db", batch.Bytes(), "Content-Type", "application/x-ndjson")
	if done := strings.Count(a.Body, `{"status":200`); err != nil || done != lines {
		return fmt.Errorf("%d of %d lines were carried out, %v", done, lines, err)
	}
	return nil
}

// talk sends a line of a batch only when it has the answer to the line before it.
func (w *way) talk() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	body, lines := io.Pipe()
	defer context.AfterFunc(ctx, func() { lines.Close() })() // ends writes that nothing reads
	defer lines.Close()
	go func() { _, _ = io.WriteString(lines, `{"key":"talk","value":"1"}`+"\n") }()
	req, err := http.NewRequestWithContext(ctx, "POST", "http://"+w.Address()+"/db", body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-ndjson")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answers := bufio.NewReader(resp.Body)
	for range 3 {
		if _, err := answers.ReadString('\n'); err != nil {
			return err
		}
		if _, err := io.WriteString(lines, `{"key":"talk","value":"2"}`+"\n"); err != nil {
			return err
		}
	}
	return nil
}

// followFeed waits for a change as a browser does.
func (w *way) followFeed() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+w.Address()+"/db?prefix=feed&watch", nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "text/event-stream")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	news := "news through " + w.Address()
	for events := bufio.NewReader(resp.Body); ; {
		event, err := events.ReadString('\n')
		if err == nil && strings.Contains(event, `"synced"`) {
			err = w.node.Put("feed", news)
		}
		if err != nil || strings.Contains(event, news) {
			return err
		}
	}
}

// awaitWaiting waits until that many requests wait at the node.
func (w *way) awaitWaiting(count float64) error {
	return harness.Poll(10*time.Second, func() error {
		if got, err := w.node.Metric("dht_http_waiting"); err != nil || got != count {
			return fmt.Errorf("%v requests wait at the node, %v, want %v", got, err, count)
		}
		return nil
	})
}

// wait waits for a key to change. Others can read the key meanwhile.
func (w *way) wait() error {
	if err := w.node.Put("awaited", "old"); err != nil {
		return err
	}
	old, err := w.Do("GET", "/db/awaited", nil)
	if err != nil {
		return err
	}
	type result struct {
		harness.Response
		error
	}
	answered := make(chan result, 1)
	go func() {
		a, err := w.Do("GET", "/db/awaited", nil, "Prefer", "wait=30", "If-None-Match", old.Header.Get("ETag"))
		answered <- result{a, err}
	}()
	if err := w.awaitWaiting(1); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, err := w.DoContext(ctx, "GET", "/db/awaited", nil); err != nil {
		return fmt.Errorf("a read while another one waits: %w", err)
	}
	if err := w.node.Put("awaited", "new"); err != nil {
		return err
	}
	if r := <-answered; r.error != nil || r.Body != "new" {
		return fmt.Errorf("got %d %q, %v, want the new value", r.Status, r.Body, r.error)
	}
	return nil
}

// lock takes a lock, renews it and gives it back.
func (w *way) lock() error {
	a, err := w.Do("PUT", "/db/lock", []byte("anna"), "If-None-Match", "*", "Prefer", "wait=10", "DHT-TTL", "30s")
	if err != nil {
		return err
	}
	own := a.Header.Get("ETag")
	if _, err := w.Do("PATCH", "/db/lock", nil, "If-Match", own, "DHT-TTL", "30s"); err != nil {
		return err
	}
	_, err = w.Do("DELETE", "/db/lock", nil, "If-Match", own)
	return err
}

// hangUp gives up while it waits for a lock. The node must notice, or the lock would go to a client that is
// gone.
func (w *way) hangUp() error {
	if err := w.node.Put("taken", "bob"); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go w.DoContext(ctx, "PUT", "/db/taken", []byte("anna"), "If-None-Match", "*", "Prefer", "wait=30")
	if err := w.awaitWaiting(1); err != nil {
		return err
	}
	cancel()
	return w.awaitWaiting(0)
}

// writeOnce sends writes whose answers get lost. The proxy must not send them again.
func (w *way) writeOnce() error {
	for _, method := range []string{"PUT", "POST", "PATCH", "DELETE"} {
		if _, err := w.Do("GET", "/db/value", nil); err != nil { // opens a connection that can be used again
			return err
		}
		w.line.cut.Store(0)
		_, err := w.Do(method, "/db/cut", nil)
		if times := w.line.cut.Load(); times != 1 || err == nil {
			return fmt.Errorf("%s was sent %d times, and answered with %v", method, times, err)
		}
	}
	return nil
}

// readSnapshots reads what a backup consists of. The last line of each partition ends with a blank.
func (w *way) readSnapshots() error {
	for partition := range 4 {
		a, err := w.Do("GET", fmt.Sprintf("/db?partition=%d&snapshot", partition), nil)
		if err != nil || !strings.HasSuffix(a.Body, " \n") {
			return fmt.Errorf("partition %d: %d bytes, %v, are not the whole partition", partition, len(a.Body), err)
		}
	}
	return nil
}

// useConsole opens the console, and writes a key as the page does.
func (w *way) useConsole() error {
	const browser = "Mozilla/5.0"
	if _, err := w.Do("GET", "/ui", nil, "User-Agent", browser, "Accept", "text/html"); err != nil {
		return err
	}
	host, _, _ := strings.Cut(w.Address(), "/")
	_, err := w.Do("PUT", "/db/console", nil, "User-Agent", browser, "Origin", "http://"+host)
	return err
}
