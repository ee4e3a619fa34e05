package main

import (
	"os"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureSecured measures the overhead of tokens and TLS on a standalone node, and then that of a cluster secret
// between nodes, and of the access log.
func measureSecured(b *bench) {
	ca := harness.NewCA(b)
	ca.Issue("node", time.Hour)
	result := harness.Shell(b, `"$0" token bench > "$1"`, ca.File("tokens"))
	token := strings.TrimSpace(result.Stderr)

	node := func(name string, args ...string) []server {
		started := servers(harness.Start(b, name, b.nodeFlags(args...)...))
		l := b.load(b.numberedKeys(), 0, started...)
		l.Protocol = loadgen.HTTP{Token: token}
		b.must(l.Each(b.ctx, loadgen.Put, func(int) {}))
		return started
	}
	plain := node("plain")
	tokens := node("tokens", "--tokens", ca.File("tokens"))
	secured := node("secured", "--tokens", ca.File("tokens"), "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))

	at := func(name string, reads float64, targets []server, baselines ...*row) *row {
		r := &row{name: name, load: b.load(b.numberedKeys(), reads, targets...), servers: targets, baselines: baselines}
		r.load.Protocol = loadgen.HTTP{Token: token}
		if strings.HasSuffix(name, "over TLS") {
			r.load.TLS = ca.TLS("")
		}
		return r
	}
	get, put := at("GET", 1, plain), at("PUT", 0, plain)
	b.report("one node, in memory", get, at("GET with a token", 1, tokens, get), at("GET with a token, over TLS", 1, secured, get),
		put, at("PUT with a token", 0, tokens, put), at("PUT with a token, over TLS", 0, secured, put))

	b.must(os.WriteFile(ca.File("secret"), []byte("a secret of the bench"), 0o600))
	noSecret, withSecret := b.startPreloaded(false), b.startPreloaded(false, "--secret-file", ca.File("secret"))
	between := func(name string, reads float64, nodes []*harness.Node, baselines ...*row) *row {
		return &row{name: name, load: b.load(b.keysServedBy(nodes[1]), reads, servers(nodes[2])...), servers: servers(nodes...), baselines: baselines}
	}
	get, put = between("GET", 1, noSecret), between("PUT", 0, noSecret)
	b.report("forwarded, three replicas, in memory", get, between("GET with a secret", 1, withSecret, get),
		put, between("PUT with a secret", 0, withSecret, put))

	put = between("PUT", 0, b.startPreloaded(true))
	b.report("forwarded, three replicas, fsynced", put,
		between("PUT with the access log", 0, b.startPreloaded(true, "--access-log", "writes"), put))
}
