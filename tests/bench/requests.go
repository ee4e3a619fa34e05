package main

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// numbered are the keys that fill a cluster for requests.
func (b *bench) numbered() loadgen.Keys { return loadgen.Numbered("key-", b.keys) }

// nodeFlags returns the flags that every node gets, behind some others.
func (b *bench) nodeFlags(others ...string) []string {
	return append(others, "--log-level", "warn", "--partitions", strconv.Itoa(b.partitions))
}

// startFull starts three nodes and fills them with the numbered keys.
func (b *bench) startFull(durable bool, args ...string) []*harness.Node {
	b.Helper()
	args = b.nodeFlags(args...)
	start := harness.Cluster
	if durable {
		start = harness.DurableCluster
	}
	nodes := start(b, 3, args...)
	b.fill(b.numbered(), servers(nodes...)...)
	return nodes
}

// keysOf returns the keys that a node is primary for.
func (b *bench) keysOf(n *harness.Node) loadgen.Keys {
	b.Helper()
	keys, err := n.Keys()
	b.must(err)
	return loadgen.Listed(keys)
}

// measureRequests compares GET and PUT at a key's primary and through another node with the bare server, and
// numbers of copies and kinds of storage with each other. There are three nodes in every cluster.
func measureRequests(b *bench) {
	bare, logging := []server{b.startBare(false)}, []server{b.startBare(true)}
	memory, disk := b.startFull(false), b.startFull(true)
	one, oneOnDisk := b.startFull(false, "--replicas", "1"), b.startFull(true, "--replicas", "1")
	// A line asks one node for the keys that another one, or itself, is primary for.
	at := func(name string, reads float64, asked, primary *harness.Node, all []*harness.Node, against ...*line) *line {
		return &line{name: name, load: b.load(b.keysOf(primary), reads, servers(asked)...), servers: servers(all...), against: against}
	}
	gets := &line{name: "bare GET", load: b.load(b.numbered(), 1, bare...), servers: bare}
	local := at("GET at the primary", 1, memory[1], memory[1], memory, gets)
	b.report("three copies, in memory", gets, local,
		at("GET through another node", 1, memory[2], memory[1], memory, local, gets))

	puts := &line{name: "bare PUT", load: b.load(b.numbered(), 0, bare...), servers: bare}
	synced := &line{name: "bare PUT, fsynced", load: b.load(b.numbered(), 0, logging...), servers: logging, against: []*line{puts}}
	memory1 := at("PUT, one copy, in memory", 0, one[1], one[1], one, puts)
	disk1 := at("PUT, one copy, fsynced", 0, oneOnDisk[1], oneOnDisk[1], oneOnDisk, memory1, synced)
	b.report("at the primary", puts, synced, memory1,
		at("PUT, three copies, in memory", 0, memory[1], memory[1], memory, memory1),
		disk1,
		at("PUT, three copies, fsynced", 0, disk[1], disk[1], disk, disk1, synced))
}

// measureLarge does the same with values of 1 MiB, on fewer connections.
func measureLarge(b *bench) {
	b.valueBytes, b.keys, b.connections = 1<<20, 64, min(b.connections, 16)
	b.printf("\n%d connections, values of 1 MiB\n", b.connections)
	measureRequests(b)
}

// measureMixed puts small and large values into the same keys at the same time. The two sizes travel between
// the nodes on different connections, and each partition has to keep their order.
func measureMixed(b *bench) {
	b.keys, b.connections = 64, min(b.connections, 32)
	nodes := servers(b.startFull(false)...)
	small, large := b.load(b.numbered(), 0, nodes...), b.load(b.numbered(), 0, nodes...)
	large.ValueBytes = 256 << 10
	beside := func(measured, other loadgen.Load) func(context.Context, time.Duration) (*loadgen.Result, error) {
		return func(ctx context.Context, d time.Duration) (*loadgen.Result, error) {
			var others errgroup.Group
			others.Go(func() error { _, err := other.Run(ctx, d); return err })
			result, err := measured.Run(ctx, d)
			return result, errors.Join(err, others.Wait())
		}
	}
	alone := &line{name: "PUT of 256 KiB", load: large, servers: nodes}
	b.report("64 keys, three copies, in memory", alone,
		&line{name: "PUT of 256 KiB beside small ones", run: beside(large, small), servers: nodes, against: []*line{alone}},
		&line{name: "small PUT beside ones of 256 KiB", run: beside(small, large), servers: nodes, against: []*line{alone}})
}

// measureIdle prints what nodes cost that get no requests.
func measureIdle(b *bench) {
	nodes := harness.Cluster(b, 5, b.nodeFlags()...)
	harness.AwaitSettled(b, nodes)
	<-time.After(b.idle / 2) // until the last join has no more consequences
	before := make([]time.Duration, len(nodes))
	for i, n := range nodes {
		before[i] = b.cpuTime(servers(n))
	}
	<-time.After(b.idle)
	b.printf("\n%d idle nodes of %d partitions, for %v\n", len(nodes), b.partitions, b.idle)
	for i, n := range nodes {
		used := b.cpuTime(servers(n)) - before[i]
		b.printf("%s %8.2f %% of a core %6.0f MB\n", n.Name, 100*used.Seconds()/b.idle.Seconds(), float64(b.memory(servers(n)))/1e6)
	}
}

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
