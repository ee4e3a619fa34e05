package main

import (
	"os"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureSecured compares requests with a token and by TLS with plain ones, to a node that stands alone, and
// then what a secret costs between nodes.
func measureSecured(b *bench) {
	a := harness.NewCA(b)
	a.Issue("node", time.Hour)
	r := harness.Shell(b, `"$0" token bench > "$1"`, a.File("tokens"))
	token := strings.TrimSpace(r.Stderr)
	node := func(name string, args ...string) []server {
		started := servers(harness.Start(b, name, b.nodeFlags(args...)...))
		l := b.load(b.numbered(), 0, started...)
		l.Protocol = loadgen.HTTP{Token: token}
		b.must(l.Each(b.ctx, loadgen.Put, func(int) {}))
		return started
	}
	plain := node("plain")
	tokens := node("tokens", "--tokens", a.File("tokens"))
	secured := node("secured", "--tokens", a.File("tokens"), "--tls-cert", a.File("node.crt"), "--tls-key", a.File("node.key"))
	at := func(name string, reads float64, of []server, against ...*line) *line {
		l := &line{name: name, load: b.load(b.numbered(), reads, of...), servers: of, against: against}
		l.load.Protocol = loadgen.HTTP{Token: token}
		if strings.HasSuffix(name, "by TLS") {
			l.load.TLS = a.TLS("")
		}
		return l
	}
	get, put := at("GET", 1, plain), at("PUT", 0, plain)
	b.report("one node, in memory", get, at("GET with a token", 1, tokens, get), at("GET with a token, by TLS", 1, secured, get),
		put, at("PUT with a token", 0, tokens, put), at("PUT with a token, by TLS", 0, secured, put))

	b.must(os.WriteFile(a.File("secret"), []byte("a secret of the bench"), 0o600))
	open, closed := b.startFull(false), b.startFull(false, "--secret-file", a.File("secret"))
	between := func(name string, reads float64, nodes []*harness.Node, against ...*line) *line {
		return &line{name: name, load: b.load(b.keysOf(nodes[1]), reads, servers(nodes[2])...), servers: servers(nodes...), against: against}
	}
	get, put = between("GET", 1, open), between("PUT", 0, open)
	b.report("through another node, three copies, in memory", get, between("GET with a secret", 1, closed, get),
		put, between("PUT with a secret", 0, closed, put))
}
