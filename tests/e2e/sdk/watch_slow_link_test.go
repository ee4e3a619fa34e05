//go:build e2e

package sdk_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// startSlowLink returns the address of a proxy that reads watches at once, but passes on only one line per second. It reports
// each checkpoint that it reads.
func startSlowLink(t *testing.T, n *harness.Node, onCheckpoint func()) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Query().Has("watch") {
			resp.Body = slowly(resp.Body, onCheckpoint)
		}
		return nil
	}

	return harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" { // or the Go client would bypass the proxy
			w.WriteHeader(http.StatusForbidden)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(t.Context(), cancel)() // closing the server waits for its requests
		proxy.ServeHTTP(w, r.WithContext(ctx))
	})).Listener.Addr().String()
}

func slowly(watch io.ReadCloser, onCheckpoint func()) io.ReadCloser {
	queue := make(chan string, 1000)
	go func() {
		defer close(queue)
		defer watch.Close()
		for lines := bufio.NewScanner(watch); lines.Scan(); queue <- lines.Text() {
			if bytes.Contains(lines.Bytes(), []byte(`"synced"`)) {
				onCheckpoint()
			}
		}
	}()

	out, in := io.Pipe()
	go func() {
		defer in.Close()
		for line := range queue {
			time.Sleep(time.Second)
			fmt.Fprintln(in, line)
		}
	}()
	return out
}

// The load takes longer than the limit and 45 s, and a key changes just after its start.
func TestCacheReturnsNoOldValueAfterSlowLoad(t *testing.T) {
	t.Parallel()
	var checks []func()
	for _, d := range followerDrivers(t) {
		if d.language == "cli" {
			continue
		}
		n := harness.Start(t, "peer1", "--partitions", "4")
		keys := map[string]string{permanentKey: "on"}
		for i := range 50 {
			keys[fmt.Sprint(followedPrefix, i)] = "old"
		}
		for key, value := range keys {
			must(t, n.Put(key, value))
		}

		listed, hasListed := context.WithTimeout(t.Context(), time.Minute)
		f := startCache(t, d, []string{startSlowLink(t, n, hasListed)})
		<-listed.Done()
		keys[followedPrefix+"0"] = "new"
		must(t, n.Put(followedPrefix+"0", "new"))
		f.setDue(keys)
		checks = append(checks, func() { f.await(t, "is current", func() error { return f.checkCurrent(keys) }) })
	}

	for _, check := range checks {
		check()
	}
}
