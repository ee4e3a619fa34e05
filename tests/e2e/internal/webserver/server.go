//go:build e2e

// Package webserver runs real reverse proxies in front of nodes.
package webserver

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// Server describes how to run a reverse proxy.
type Server struct {
	Name     string // the proxy's name in docs/operations/proxies.md
	command  string // command line, with placeholders DIR, FILE (the configuration) and PORT
	template string // the configuration file, with SETTINGS as a placeholder
}

// The proxies that docs/operations/proxies.md covers.
var (
	Nginx = Server{
		Name:    "nginx",
		command: "nginx -p DIR -e DIR/errors -c FILE",
		template: `
			daemon off; master_process off; pid DIR/pid; error_log DIR/errors;
			events {}
			http {
				access_log off; gzip on;
				client_body_temp_path DIR; proxy_temp_path DIR; fastcgi_temp_path DIR; uwsgi_temp_path DIR; scgi_temp_path DIR;
				SETTINGS
			}`,
	}
	HAProxy = Server{
		Name:     "HAProxy",
		command:  "haproxy -db -f FILE",
		template: "SETTINGS",
	}
	Apache = Server{
		Name:    "Apache",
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
	}
	Varnish = Server{
		Name:     "Varnish",
		command:  "varnishd -F -j none -n DIR/work -a 127.0.0.1:PORT -f FILE",
		template: "SETTINGS",
	}
)

// NginxWith returns Nginx with the given top-level directives, which must include the events block.
func NginxWith(directives string) Server {
	s := Nginx
	s.template = strings.Replace(s.template, "events {}", directives, 1)
	return s
}

// Documented returns the proxy and its settings as docs/operations/proxies.md gives them.
func (s Server) Documented(t *testing.T) (_ Server, settings string) {
	t.Helper()
	const manual = "docs/operations/proxies.md"
	if s.Name == Varnish.Name {
		s.command += " " + harness.MatchIn(t, manual, "start `varnishd` with `([^`]*)`")
	}
	return s, harness.MatchIn(t, manual, "(?s)\n## "+regexp.QuoteMeta(s.Name)+"\n.*?```\\w+\n(.*?)```")
}

// Start runs the proxy until the test ends, and returns its address. In the settings, 10.0.0.1:9876 stands for
// the node.
func (s Server) Start(t *testing.T, settings, node string) string {
	t.Helper()
	harness.Need(t, strings.Fields(s.command)[0])
	_, nodePort, err := net.SplitHostPort(node)
	harness.Must(t, err)

	dir := harness.Dir(t, "proxy")
	port := strconv.Itoa(harness.FreePort(t))
	address := "127.0.0.1:" + port
	file := filepath.Join(dir, "configuration")
	fill := strings.NewReplacer("DIR", dir, "FILE", file, "PORT", port, "listen 80", "listen "+address, "bind :80", "bind "+address,
		"10.0.0.1:9876", node, "10.0.0.2:9876", node, `"10.0.0.1"`, `"127.0.0.1"`, `"9876"`, strconv.Quote(nodePort))
	text := fill.Replace(strings.Replace(s.template, "SETTINGS", settings, 1))
	harness.Must(t, os.WriteFile(file, []byte(text+"\n"), 0o600))

	log, err := os.Create(filepath.Join(dir, "log"))
	harness.Must(t, err)
	defer log.Close()
	program, err := harness.StartProcess(strings.Fields(fill.Replace(s.command)), nil, log)
	harness.Must(t, err)
	t.Cleanup(program.Kill)
	return address
}
