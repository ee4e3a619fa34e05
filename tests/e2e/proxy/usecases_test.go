//go:build e2e

package proxy_test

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

	"pipelinedht/tests/e2e/compat/multiread"
	"pipelinedht/tests/harness"
)

// proxyClient is a client that reaches a node through a proxy.
type proxyClient struct {
	*harness.Client // connects to the proxy
	node            *harness.Node
	relay           *tcpRelay
}

// pathlikeKeys are keys that a proxy may normalize as paths.
var pathlikeKeys = []string{"a//b", "/a", "a/", "a/../b", "./a", ".."}

// useCases are what clients do with a node.
var useCases = []struct {
	name string
	try  func(*proxyClient) error
}{
	{"value", func(c *proxyClient) error {
		return c.roundTrip("/db/value", "value", "", "a", strings.Repeat("\x00\r\n\xff", 20_000))
	}},
	{"large value", func(c *proxyClient) error {
		return c.roundTrip("/db/value", "value", strings.Repeat("\x00\r\n\xff", 1<<20))
	}},
	{"key", func(c *proxyClient) error {
		return c.roundTripKeys("/", "a/b", "50%", "%2F", "a b", "a+b", "café", "f\xe4", "q?x=1#y", "a;b&c", "\n")
	}},
	{"long key", func(c *proxyClient) error { return c.roundTripKeys("/", strings.Repeat("\xff", 4096)) }},
	{"odd keys", func(c *proxyClient) error {
		return errors.Join(c.roundTripKeys("/", pathlikeKeys...), c.roundTripKeys("%2F", pathlikeKeys...))
	}},
	{"version", (*proxyClient).conditionalWrite},
	{"pages", (*proxyClient).followLinks},
	{"batch", (*proxyClient).sendBatch},
	{"streamed batch", (*proxyClient).streamBatch},
	{"raw values", func(c *proxyClient) error {
		return multiread.Check(context.Background(), c.node.Address(), "http://"+c.Address(), 16<<20)
	}},
	{"watch", (*proxyClient).watch},
	{"long poll", (*proxyClient).longPoll},
	{"lock", (*proxyClient).lock},
	{"hang up", (*proxyClient).hangUp},
	{"no retry", (*proxyClient).writeOnce},
	{"backup", (*proxyClient).readSnapshots},
	{"console", (*proxyClient).useConsole},
}

// roundTrip writes each value to a path, reads it back, and checks that the node has it under key.
func (c *proxyClient) roundTrip(path, key string, values ...string) error {
	for _, value := range values {
		if _, err := c.Do("PUT", path, []byte(value)); err != nil {
			return err
		}
		resp, err := c.Do("GET", path, nil)
		if err != nil || resp.Body != value {
			return fmt.Errorf("GET %s: got %d bytes, %v, want the %d that were written", path, len(resp.Body), err, len(value))
		}
		if got, _, err := c.node.Get(key); err != nil || got != value {
			return fmt.Errorf("PUT %s: the key %q has %d bytes, %v, want %d", path, key, len(got), err, len(value))
		}
	}
	return nil
}

// roundTripKeys does a round trip for each key. slash is how a slash in a key is encoded in the URL.
func (c *proxyClient) roundTripKeys(slash string, keys ...string) error {
	var all []error
	for _, key := range keys {
		path := strings.ReplaceAll(harness.KeyPath(key), "%2F", slash)
		all = append(all, c.roundTrip(path, key, "through "+c.Address()+slash))
	}
	return errors.Join(all...)
}

// conditionalWrite reads a value with gzip, which makes proxies rewrite the ETag, and uses that ETag in conditions.
func (c *proxyClient) conditionalWrite() error {
	page := []byte("<p>" + strings.Repeat("text ", 1000))
	missing, err := c.Do("GET", "/db/page", nil, "Accept-Encoding", "gzip")
	if err != nil {
		return err
	}
	if _, err := c.Do("PUT", "/db/page", page, "Content-Type", "text/html", "If-Match", missing.Header.Get("ETag")); err != nil {
		return err
	}

	resp, err := c.Do("GET", "/db/page", nil, "Accept-Encoding", "gzip")
	if err != nil {
		return err
	}
	if length := resp.Header.Get("DHT-Length"); length != fmt.Sprint(len(page)) {
		return fmt.Errorf("got DHT-Length %q, want %d", length, len(page))
	}
	version := resp.Header.Get("ETag")
	if same, err := c.Do("GET", "/db/page", nil, "Accept-Encoding", "gzip", "If-None-Match", version); err != nil || same.Status != http.StatusNotModified {
		return fmt.Errorf("If-None-Match %s: got %d, %v", version, same.Status, err)
	}
	_, err = c.Do("PUT", "/db/page", page, "If-Match", version)
	return err
}

// followLinks reads a listing page by page.
func (c *proxyClient) followLinks() error {
	const keys = 25
	for i := range keys {
		if err := c.node.Put(fmt.Sprintf("list/%02d", i), "v"); err != nil {
			return err
		}
	}

	base, err := url.Parse("http://" + c.Address() + "/db?prefix=list/&limit=10")
	if err != nil {
		return err
	}
	listed := 0
	for link := true; link; {
		// The link already has the proxy's path prefix, which c would add again.
		resp, err := harness.NewClient(base.Host).Do("GET", base.RequestURI(), nil)
		if err != nil {
			return err
		}
		listed += strings.Count(resp.Body, "\n")

		var target string
		target, _, link = strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">")
		if base, err = base.Parse(target); err != nil {
			return err
		}
	}

	if listed != keys {
		return fmt.Errorf("%d keys are listed, want %d", listed, keys)
	}
	return nil
}

// sendBatch writes many keys in one request.
func (c *proxyClient) sendBatch() error {
	const lines = 3000
	var batch bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&batch, `{"key":"batch/%d","value":"%[1]d"}`+"\n", i)
	}
	resp, err := c.Do("POST", "/db", batch.Bytes(), "Content-Type", "application/x-ndjson")
	if done := strings.Count(resp.Body, `{"status":200`); err != nil || done != lines {
		return fmt.Errorf("%d of %d lines were executed, %v", done, lines, err)
	}
	return nil
}

// streamBatch sends each line of a batch only after the result of the previous one, which needs full duplex.
func (c *proxyClient) streamBatch() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	body, lines := io.Pipe()
	defer context.AfterFunc(ctx, func() { lines.Close() })() // unblocks writes that nothing reads
	defer lines.Close()
	go func() { _, _ = io.WriteString(lines, `{"key":"talk","value":"1"}`+"\n") }()

	req, err := http.NewRequestWithContext(ctx, "POST", "http://"+c.Address()+"/db", body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-ndjson")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	results := bufio.NewReader(resp.Body)
	for range 3 {
		if _, err := results.ReadString('\n'); err != nil {
			return err
		}
		if _, err := io.WriteString(lines, `{"key":"talk","value":"2"}`+"\n"); err != nil {
			return err
		}
	}
	return nil
}

// watch waits for a change by server-sent events, as a browser does.
func (c *proxyClient) watch() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+c.Address()+"/db?prefix=feed&watch", nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "text/event-stream")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	news := "news through " + c.Address()
	for events := bufio.NewReader(resp.Body); ; {
		event, err := events.ReadString('\n')
		if err == nil && strings.Contains(event, `"synced"`) {
			err = c.node.Put("feed", news)
		}
		if err != nil || strings.Contains(event, news) {
			return err
		}
	}
}

// awaitLongPolls waits until that many requests wait at the node.
func (c *proxyClient) awaitLongPolls(count float64) error {
	return harness.Poll(10*time.Second, func() error {
		if got, err := c.node.Metric("dht_http_waiting"); err != nil || got != count {
			return fmt.Errorf("%v requests wait at the node, %v, want %v", got, err, count)
		}
		return nil
	})
}

// longPoll waits for a key to change. Other clients must be able to read the key meanwhile.
func (c *proxyClient) longPoll() error {
	if err := c.node.Put("awaited", "old"); err != nil {
		return err
	}
	old, err := c.Do("GET", "/db/awaited", nil)
	if err != nil {
		return err
	}

	type result struct {
		harness.Response
		error
	}
	results := make(chan result, 1)
	go func() {
		resp, err := c.Do("GET", "/db/awaited", nil, "Prefer", "wait=30", "If-None-Match", old.Header.Get("ETag"))
		results <- result{resp, err}
	}()
	if err := c.awaitLongPolls(1); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, err := c.DoContext(ctx, "GET", "/db/awaited", nil); err != nil {
		return fmt.Errorf("a read while another one waits: %w", err)
	}

	if err := c.node.Put("awaited", "new"); err != nil {
		return err
	}
	if r := <-results; r.error != nil || r.Body != "new" {
		return fmt.Errorf("got %d %q, %v, want the new value", r.Status, r.Body, r.error)
	}
	return nil
}

// lock acquires, renews and releases a lock.
func (c *proxyClient) lock() error {
	resp, err := c.Do("PUT", "/db/lock", []byte("anna"), "If-None-Match", "*", "Prefer", "wait=10", "DHT-TTL", "30s")
	if err != nil {
		return err
	}
	own := resp.Header.Get("ETag")
	if _, err := c.Do("PATCH", "/db/lock", nil, "If-Match", own, "DHT-TTL", "30s"); err != nil {
		return err
	}
	_, err = c.Do("DELETE", "/db/lock", nil, "If-Match", own)
	return err
}

// hangUp disconnects while it waits for a lock. The node must notice, or it would grant the lock to a client that has
// gone.
func (c *proxyClient) hangUp() error {
	if err := c.node.Put("taken", "bob"); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go c.DoContext(ctx, "PUT", "/db/taken", []byte("anna"), "If-None-Match", "*", "Prefer", "wait=30")
	if err := c.awaitLongPolls(1); err != nil {
		return err
	}
	cancel()
	return c.awaitLongPolls(0)
}

// writeOnce sends writes whose responses are lost. The proxy must not retry them.
func (c *proxyClient) writeOnce() error {
	for _, method := range []string{"PUT", "POST", "PATCH", "DELETE"} {
		if _, err := c.Do("GET", "/db/value", nil); err != nil { // proxies retry more readily on a reused connection
			return err
		}
		c.relay.cuts.Store(0)
		_, err := c.Do(method, "/db/cut", nil)
		if times := c.relay.cuts.Load(); times != 1 || err == nil {
			return fmt.Errorf("%s was sent %d times, and ended with %v", method, times, err)
		}
	}
	return nil
}

// readSnapshots reads the partitions as a backup does. A complete snapshot ends with a space and a newline.
func (c *proxyClient) readSnapshots() error {
	for partition := range 4 {
		resp, err := c.Do("GET", fmt.Sprintf("/db?partition=%d&snapshot", partition), nil)
		if err != nil || !strings.HasSuffix(resp.Body, " \n") {
			return fmt.Errorf("partition %d: %d bytes, %v, are not the whole partition", partition, len(resp.Body), err)
		}
	}
	return nil
}

// useConsole opens the console, and writes a key as the page does.
func (c *proxyClient) useConsole() error {
	const browser = "Mozilla/5.0"
	if _, err := c.Do("GET", "/ui", nil, "User-Agent", browser, "Accept", "text/html"); err != nil {
		return err
	}
	host, _, _ := strings.Cut(c.Address(), "/")
	_, err := c.Do("PUT", "/db/console", nil, "User-Agent", browser, "Origin", "http://"+host)
	return err
}
