package tests

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// proxy describes how to run a real reverse proxy.
type proxy struct {
	name        string // in docs/operations/proxies.md
	command     string // DIR, FILE and PORT stand for its directory, its configuration, and the port where it listens
	template    string // the configuration file, with SETTINGS as a placeholder
	defaults    string // minimal settings, as at the start of its manual
	defaultPath string // where those settings serve the node
	// failsByDefault are the use cases that need the settings of docs/operations/proxies.md. unsupported are those
	// that fail even then.
	failsByDefault, unsupported []string
}

var proxies = []proxy{
	{
		name:    "nginx",
		command: "nginx -p DIR -e DIR/errors -c FILE",
		template: `
			daemon off; master_process off; pid DIR/pid; error_log DIR/errors;
			events {}
			http {
				access_log off; gzip on;
				client_body_temp_path DIR; proxy_temp_path DIR; fastcgi_temp_path DIR; uwsgi_temp_path DIR; scgi_temp_path DIR;
				SETTINGS
			}`,
		defaults:       `server { listen 80; location /store/ { proxy_pass http://10.0.0.1:9876/; } }`,
		defaultPath:    "/store",
		failsByDefault: []string{"large value", "long key", "odd keys", "streamed batch", "console"},
	}, {
		name:     "HAProxy",
		command:  "haproxy -db -f FILE",
		template: "SETTINGS",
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
		name:    "Apache",
		command: "apache2 -X -f FILE",
		template: `
			ServerRoot /usr/lib/apache2
			ServerName localhost
			Listen 127.0.0.1:PORT
			DefaultRuntimeDir DIR
			PidFile DIR/pid
			ErrorLog DIR/errors
			LoadModule mpm_event_module modules/mod_mpm_event.so
			LoadModule authz_core_module modules/mod_authz_core.so
			LoadModule filter_module modules/mod_filter.so
			LoadModule deflate_module modules/mod_deflate.so
			LoadModule proxy_module modules/mod_proxy.so
			LoadModule proxy_http_module modules/mod_proxy_http.so
			AddOutputFilterByType DEFLATE text/html
			SETTINGS`,
		defaults:       `ProxyPass "/store/" "http://10.0.0.1:9876/"`,
		defaultPath:    "/store",
		failsByDefault: []string{"long key", "odd keys", "console"},
		unsupported:    []string{"hang up", "streamed batch"},
	}, {
		name:           "Varnish",
		command:        "varnishd -F -j none -n DIR/work -a 127.0.0.1:PORT -f FILE",
		template:       "SETTINGS",
		defaults:       `vcl 4.1; backend default { .host = "10.0.0.1"; .port = "9876"; }`,
		failsByDefault: []string{"long poll", "hang up", "streamed batch", "no retry"},
	},
}

// start runs the proxy until the test ends, and returns its address. In the settings, 10.0.0.1:9876 stands for
// the node.
func (p *proxy) start(t *testing.T, settings, node string) string {
	t.Helper()
	harness.Need(t, strings.Fields(p.command)[0])
	_, nodePort, err := net.SplitHostPort(node)
	must(t, err)
	dir, port := harness.Dir(t, "proxy"), strconv.Itoa(harness.FreePort(t))
	address, file := "127.0.0.1:"+port, filepath.Join(dir, "configuration")
	fill := strings.NewReplacer("DIR", dir, "FILE", file, "PORT", port, "listen 80", "listen "+address, "bind :80", "bind "+address,
		"10.0.0.1:9876", node, "10.0.0.2:9876", node, `"10.0.0.1"`, `"127.0.0.1"`, `"9876"`, strconv.Quote(nodePort))
	text := fill.Replace(strings.Replace(p.template, "SETTINGS", settings, 1))
	must(t, os.WriteFile(file, []byte(text+"\n"), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	defer log.Close()
	program, err := harness.StartProcess(strings.Fields(fill.Replace(p.command)), nil, log)
	must(t, err)
	t.Cleanup(program.Kill)
	return address
}

// documented returns the settings in docs/operations/proxies.md.
func (p *proxy) documented(t *testing.T) string {
	t.Helper()
	return matchIn(t, "docs/operations/proxies.md", "(?s)\n## "+regexp.QuoteMeta(p.name)+"\n.*?```\\w+\n(.*?)```")
}

// tcpRelay sits between a proxy and a node. On a request for /db/cut it closes the connection instead of forwarding,
// as if the node had died before it responded.
type tcpRelay struct {
	net.Listener
	node string
	cuts atomic.Int32 // count of requests for /db/cut
}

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
	for {
		n, err := c.Read(buffer)
		if bytes.Contains(buffer[:n], []byte(" /db/cut ")) {
			l.cuts.Add(1)
			return
		}
		if _, failed := node.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}

// TestLongProxiesSupportClientUseCases runs all use cases through each proxy, with minimal settings and with those
// of docs/operations/proxies.md.
func TestLongProxiesSupportClientUseCases(t *testing.T) {
	t.Parallel()
	for _, p := range proxies {
		t.Run(p.name, func(t *testing.T) {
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
				w := &proxyClient{harness.NewClient(p.start(t, c.settings, l.Addr().String()) + c.path), n, l}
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

// TestLongNginxDetectsTruncatedSnapshot kills a node while nginx relays a snapshot: either the node that nginx is
// connected to, or the primary behind it. By default nginx uses HTTP/1.0 upstream. One case is left out because nginx
// cannot detect it: HTTP/1.0 over TLS when the connected node is killed.
func TestLongNginxDetectsTruncatedSnapshot(t *testing.T) {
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
		loadLongKeys(t, nodes[0], 6000)
		primary := primaryOf(t, "k", nodes)
		gateway := nodes[(primary+1)%len(nodes)]
		location := strings.ReplaceAll(c.settings, "NODE", gateway.Address())
		address := proxies[0].start(t, "server { listen 80; proxy_max_temp_file_size 0; location / { "+location+" } }", gateway.Address())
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
