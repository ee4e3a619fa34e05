package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/bench/app"
)

var pagePaths = map[app.Op]string{app.View: "/view", app.Save: "/save"}

// pageRow starts a new Express site for a row. The visitors run in this process, so that their CPU time is not
// attributed to the site.
func (b *bench) pageRow(name string, s *store, load app.Load) *row {
	b.Helper()
	cluster, err := json.Marshal(s.Cluster)
	b.must(err)
	site := b.startServer(func(port string) []string {
		return scriptCommand(s.Cluster, "node", b.script("site.mjs"), b.clientDir(s.Cluster), string(cluster), port)
	})

	idle := make(chan *visitor, load.Callers)
	for range load.Callers {
		v := &visitor{site: site.address}
		b.Cleanup(v.transport.CloseIdleConnections)
		b.must(v.visit(b.ctx, app.Save)) // creates the session
		idle <- v
	}

	r := &row{name: name, servers: s.servers}
	r.run = func(_ context.Context, duration time.Duration) (*loadgen.Result, error) {
		load.Duration = duration
		start, cpuBefore := time.Now(), b.cpuTime([]server{site})
		latencies, err := load.Loop(func(ctx context.Context, _ int) error {
			v := <-idle
			defer func() { idle <- v }()
			return v.visit(ctx, load.Op)
		})

		result := &loadgen.Result{Elapsed: time.Since(start)}
		r.clientCPU = b.cpuTime([]server{site}) - cpuBefore
		for _, took := range latencies {
			result.Reads.Add(took)
		}
		return result, err
	}
	return r
}

// visitor is a browser with one connection and one session.
type visitor struct {
	site      string // host:port
	transport http.Transport
	cookie    string
	saves     int
}

// visit requests a page, and checks that the session has counted each save.
func (v *visitor) visit(ctx context.Context, page app.Op) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+v.site+pagePaths[page], nil)
	if err != nil {
		return err
	}
	req.Header.Set("Cookie", v.cookie)

	resp, err := v.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	for _, cookie := range resp.Cookies() {
		v.cookie = cookie.Name + "=" + cookie.Value
	}

	if page == app.Save {
		v.saves++
	}
	body, err := io.ReadAll(resp.Body)
	if err == nil && string(body) != fmt.Sprint(v.saves) {
		return fmt.Errorf("%s: got %s, %q, want %d", req.URL, resp.Status, body, v.saves)
	}
	return err
}
