//go:build e2e

package proxy_test

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/clients/crowd"
	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// proxy describes what a reverse proxy supports.
type proxy struct {
	webserver.Server
	defaults    string // minimal settings, as at the start of its manual
	defaultPath string // where those settings serve the node
	// failsByDefault are the use cases that need the settings of docs/operations/proxies.md. unsupported are those
	// that fail even then.
	failsByDefault, unsupported []string
}

var proxies = []proxy{
	{
		Server:         webserver.Nginx,
		defaults:       `server { listen 80; location /store/ { proxy_pass http://10.0.0.1:9876/; } }`,
		defaultPath:    "/store",
		failsByDefault: []string{"large value", "long key", "odd keys", "streamed batch", "console"},
	}, {
		Server: webserver.HAProxy,
		defaults: `
			defaults
				mode http
				timeout connect 5s
				timeout client 50s
				timeout server 50s
			frontend web
				bind :80
				default_backend nodes
			backend nodes
				server one 10.0.0.1:9876 check`,
		failsByDefault: []string{"hang up"},
	}, {
		Server:         webserver.Apache,
		defaults:       `ProxyPass "/store/" "http://10.0.0.1:9876/"`,
		defaultPath:    "/store",
		failsByDefault: []string{"long key", "odd keys", "console"},
		unsupported:    []string{"hang up", "streamed batch"},
	}, {
		Server:         webserver.Varnish,
		defaults:       `vcl 4.1; backend default { .host = "10.0.0.1"; .port = "9876"; }`,
		failsByDefault: []string{"long poll", "hang up", "streamed batch", "no retry"},
	},
}

// documented returns the settings in docs/operations/proxies.md.
func (p *proxy) documented(t *testing.T) string {
	t.Helper()
	_, settings := p.Documented(t)
	return settings
}

// tcpRelay sits between a proxy and a node. On a request for /db/cut it closes the connection instead of forwarding,
// as if the node had died before it responded.
type tcpRelay struct {
	net.Listener
	node     string
	accepted atomic.Int32 // count of connections
	cuts     atomic.Int32 // count of requests for /db/cut
	prefaces atomic.Int32
	merged   atomic.Int64 // bytes that clients have sent after a preface
}

// preface begins a shared connection.
const preface = "\x00dht-merge\r\n"

func startRelay(t *testing.T, node string) *tcpRelay {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	l := &tcpRelay{Listener: listener, node: node}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			l.accepted.Add(1)
			go l.relay(c)
		}
	}()
	return l
}

func (l *tcpRelay) relay(c net.Conn) {
	defer c.Close()
	node, err := net.Dial("tcp", l.node)
	if err != nil {
		return
	}
	defer node.Close()
	go func() {
		_, _ = io.Copy(c, node)
		c.Close()
	}()
	buffer := make([]byte, 64<<10)
	isShared := false
	for {
		n, err := c.Read(buffer)
		if isShared {
			l.merged.Add(int64(n))
		}
		if bytes.HasPrefix(buffer[:n], []byte(preface)) {
			l.prefaces.Add(1)
			isShared = true
		}
		if bytes.Contains(buffer[:n], []byte(" /db/cut ")) {
			l.cuts.Add(1)
			return
		}
		if _, failed := node.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}

// TestProxiesSupportClientUseCases runs all use cases through each proxy, with minimal settings and with those
// of docs/operations/proxies.md.
func TestProxiesSupportClientUseCases(t *testing.T) {
	t.Parallel()
	for _, p := range proxies {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			n := harness.Start(t, "peer1", "--partitions", "4")
			l := startRelay(t, n.Address())

			for _, c := range []struct {
				name, settings, path string
				failing              []string
			}{
				{"plain", p.defaults, p.defaultPath, slices.Concat(p.failsByDefault, p.unsupported)},
				{"documented", p.documented(t), "/store", p.unsupported},
			} {
				w := &proxyClient{harness.NewClient(p.Start(t, c.settings, l.Addr().String()) + c.path), n, l}
				defer w.Close()
				harness.Await(t, 20*time.Second, "the proxy responds", func() error { _, err := w.Do("GET", "/healthz", nil); return err })

				for _, use := range useCases {
					if slices.Contains(c.failing, use.name) {
						continue
					}
					if err := use.try(w); err != nil {
						t.Errorf("%s settings: %s: %v", c.name, use.name, err)
					}
				}
			}
		})
	}
}

// The client silently falls back to separate HTTP requests, so the other concurrency tests would pass even if
// multiplexing were broken.
func TestClientMultiplexesThroughTCPRelay(t *testing.T) {
	t.Parallel()
	l := startRelay(t, harness.Start(t, "peer1", "--partitions", "4").Address())
	callers := crowd.Crowd{Callers: 8}

	must(t, callers.Check(t.Context(), 1, 200, l.Addr().String()))

	if l.merged.Load() == 0 {
		t.Errorf("no request was merged, after %d prefaces", l.prefaces.Load())
	}
}

// A multiplexed connection through an HTTP proxy would bypass the proxy's rules, so no client may be able to open one.
func TestHTTPProxiesDoNotCarryMultiplexedConnections(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	for _, p := range proxies {
		t.Run(p.Name, func(t *testing.T) {
			l := startRelay(t, n.Address())
			address := p.Start(t, strings.ReplaceAll(p.defaults, "/store", ""), l.Addr().String())
			through := harness.NewClient(address)
			defer through.Close()
			harness.Await(t, 20*time.Second, "the proxy responds", func() error { _, err := through.Do("GET", "/healthz", nil); return err })

			callers := crowd.Crowd{Prefix: p.Name, Callers: 8} // with hundreds, Apache closes connections that are in use
			must(t, callers.Check(t.Context(), 1, 20, address))
			conn, err := net.Dial("tcp", address)
			must(t, err)
			defer conn.Close()
			must(t, conn.SetDeadline(time.Now().Add(20*time.Second)))
			_, _ = io.WriteString(conn, preface+"\r\n")
			_, _ = conn.Read(make([]byte, 1))

			if l.prefaces.Load() != 0 {
				t.Error("the preface has reached the node")
			}
		})
	}
}

// TestNginxDetectsTruncatedSnapshot kills a node while nginx relays a snapshot: either the node that nginx is
// connected to, or the primary behind it. By default nginx uses HTTP/1.0 upstream. One case is left out because nginx
// cannot detect it: HTTP/1.0 over TLS when the connected node is killed.
func TestNginxDetectsTruncatedSnapshot(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)

	for _, c := range []struct {
		settings        string
		killsThePrimary bool
	}{
		{"proxy_pass http://NODE;", false},
		{"proxy_pass http://NODE;", true},
		{"proxy_pass https://NODE;", true},
		{"proxy_pass https://NODE; proxy_http_version 1.1;", false},
	} {
		nodes := harness.Cluster(t, 3, "--partitions", "1", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
		harness.LoadLongKeys(t, nodes[0], 6000)
		primary := harness.PrimaryOf(t, "k", nodes)
		gateway := nodes[(primary+1)%len(nodes)]
		location := strings.ReplaceAll(c.settings, "NODE", gateway.Address())
		address := webserver.Nginx.Start(t, "server { listen 80; proxy_max_temp_file_size 0; location / { "+location+" } }", gateway.Address())

		var resp *http.Response
		harness.Await(t, time.Minute, "nginx responds", func() (err error) {
			resp, err = http.Get("http://" + address + "/db?partition=0&snapshot")
			return err
		})
		defer resp.Body.Close()
		_, err := io.CopyN(io.Discard, resp.Body, 1<<20)
		must(t, err)

		if c.killsThePrimary {
			nodes[primary].Kill()
		} else {
			gateway.Kill()
		}
		if more, err := io.Copy(io.Discard, resp.Body); err == nil {
			t.Errorf("%s (the primary was killed: %t): %d more bytes end as if that were all", c.settings, c.killsThePrimary, more)
		}
	}
}
