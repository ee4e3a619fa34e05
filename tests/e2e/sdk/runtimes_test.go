//go:build e2e

package sdk_test

import (
	"crypto/tls"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestPythonAndJavaScriptFailoverSuitesPass runs the tests of failover that depend on a language, such as those of forks and of
// event loops. The scripts bring their own fake nodes.
func TestPythonAndJavaScriptFailoverSuitesPass(t *testing.T) {
	t.Parallel()
	withEachScript(t, "failover_test.py", "failover_test.mjs", func(t *testing.T, clients, script string) {
		runScript(t, clients, []string{"PYTHONWARNINGS=error"}, script)
	})
}

func TestJavaScriptModuleUnitTestsPass(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), nil, "modules_test.mjs")
}

func TestNodeJSClientLimitsCostOfTimeouts(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), nil, "overload_test.mjs")
}

func TestNodeJSClientManagesConnections(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	for _, name := range []string{"node", "client", "renewed"} {
		ca.Issue(name, time.Hour)
	}

	runScript(t, packagedClients(t), []string{"CERTIFICATES=" + ca.File(".")}, "transport_test.mjs")
}

// pipelinedht/node has no fetch dispatcher to configure, so it reads DHT_CERT and DHT_KEY as Python does.
func TestNodeJSClientPresentsClientCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	ca.Issue("client", time.Hour)
	server := harness.NewUnstartedServer(t, newFakeCluster(t, "200").servers[0].Config.Handler)
	server.TLS = ca.TLS("node")
	server.TLS.ClientAuth, server.TLS.ClientCAs = tls.RequireAndVerifyClientCert, server.TLS.RootCAs
	server.StartTLS()

	dst := target{Nodes: []string{strings.Replace(server.URL, "127.0.0.1", "localhost", 1)}}
	put := args{"key": "k", "value": "v"}
	own := []string{"DHT_CERT=" + ca.File("client.crt"), "DHT_KEY=" + ca.File("client.key")}
	driverOf(t, "node_http", append(own, "DHT_CA="+ca.File("ca.crt"))).expect(t, dst, "put", put, "7")
	driverOf(t, "node_http", own).expect(t, dst, "put", put, "TableError")
}

var denoRun = []string{"deno", "run", "--no-config", "--allow-net", "--allow-env", "--allow-read"}

func startDeno(t *testing.T) *driver {
	t.Helper()
	harness.Need(t, "deno")
	client := filepath.Join(servedClients(t), "dht.mjs")
	program := slices.Concat(denoRun, []string{"testdata/driver.mjs", client})
	return startDriver(t, program, []string{"DENO_NO_UPDATE_CHECK=1"})
}

// The workaround that stops Deno from resending writes changes how the body is sent. A real node must accept it.
func TestNodeAcceptsWritesFromDeno(t *testing.T) {
	t.Parallel()
	d := startDeno(t)
	dst := target{Nodes: []string{harness.Start(t, "peer1", "--partitions", "4").Address()}}

	if _, end := d.do(t, dst, "put", args{"key": "k", "value": ""}); end != "" {
		t.Fatalf("put: %s", end)
	}
	d.expect(t, dst, "renew", args{"key": "k", "ttl": 3600}, "null")
	d.expect(t, dst, "delete", args{"key": "k"}, "true")
}

// Deno's errors have no codes, so only their text says whether a write was sent. And its fetch resends a request
// by itself when the connection breaks.
func TestDenoRetriesOnlyUnsentWrites(t *testing.T) {
	t.Parallel()
	d := startDeno(t)
	nodes := newFakeCluster(t, "200", "200", "BREAK", "200")
	nodes.servers[1].Config.SetKeepAlivesEnabled(true)
	put := args{"key": "k", "value": "v"}
	d.expect(t, nodes.target(), "put", put, "7")

	nodes.servers[0].Close()

	d.expect(t, nodes.target(), "put", put, "7")
	d.expect(t, nodes.target(), "put", put, "Unknown")
	if got, want := nodes.methods(), "a POST, b POST, b POST"; got != want {
		t.Errorf("got the requests %s, want %s", got, want)
	}
}

// A node in memory restarts as a new cluster. A write that begins after that cannot have reached the old one.
func TestSDKAddSucceedsAfterInMemoryNodeRestarts(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		n := harness.Start(t, "peer1", "--partitions", "4")
		dst := target{Nodes: []string{n.Address()}}
		add := args{"key": "k", "by": 1}
		d.expect(t, dst, "add", add, "1")

		n.Kill()
		n.Restart()

		d.expect(t, dst, "add", add, "1")
	})
}

// A cross-origin page cannot read /healthz, so the client probes a different path.
func TestBrowserSDKFailsOverFromFrozenNode(t *testing.T) {
	t.Parallel()
	var front balancer
	page := harness.NewServer(t, &front)
	nodes := harness.Cluster(t, 3, "--partitions", "4", "--allow-origin", page.URL)
	harness.AwaitSettled(t, nodes)
	front.node.Store(nodes[1])
	front.directNodes = harness.Addresses(nodes)
	d := front.openDriver(t, page.URL)
	dst := target{Nodes: front.directNodes, Timeout: 3600} // so that only a probe can cause the failover
	add := args{"key": "k", "by": 1}
	d.expect(t, dst, "add", add, "1")

	must(t, nodes[0].Freeze())
	defer nodes[0].Kill()

	d.expect(t, dst, "add", add, "2")
}
