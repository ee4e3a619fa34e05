package main

import (
	"context"
	"crypto/tls"
	"net/rpc"
	"os/exec"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/bench/app"
	"pipelinedht/tests/harness"
)

// The stores that the clients' benchmark compares.
const (
	ourStore     = "dht"
	releaseStore = "release" // our last release, with its own client
	etcdStore    = "etcd"
	natsStore    = "NATS"
)

// appPrograms names the application of each store, as build-apps.sh does.
var appPrograms = map[string]string{
	ourStore: "bench-app", releaseStore: "bench-app-release", etcdStore: "bench-app-peers", natsStore: "bench-app-peers",
}

// link is how clients reach a store.
type link string

const (
	plainLink link = "plain"
	tlsLink   link = "TLS" // our nodes then have tokens and a cluster secret too, as in production
)

// store is a running cluster that fsyncs its writes.
type store struct {
	app.Cluster
	servers []server
}

// startStore starts three servers, and fills them.
func (b *bench) startStore(name string, over link) *store { return b.startStoreOf(3, name, over) }

// startStoreOf is startStore with another number of our nodes.
func (b *bench) startStoreOf(nodes int, name string, over link) *store {
	b.Helper()
	s := &store{Cluster: app.Cluster{Store: name}}
	var ca *harness.CA
	if over == tlsLink {
		ca = harness.NewCA(b)
		ca.Issue("node", 24*time.Hour)
		s.CAFile = ca.File("ca.crt")
	}

	switch name {
	case etcdStore:
		s.servers = b.startEtcdWith(ca)
	case natsStore:
		s.servers = b.startNATSWith(ca)
		s.Bucket = natsBucket
	default:
		spec := b.nodeSpec(name, ca)
		s.servers = servers(harness.ClusterOf(b, nodes, spec)...)
		s.Token = spec.Token
	}
	for _, member := range s.servers {
		// The certificate has only the name.
		s.Addresses = append(s.Addresses, strings.Replace(member.address, "127.0.0.1", "localhost", 1))
	}

	b.fill(s, b.appLoad(app.Fill, 64))
	return s
}

// nodeSpec describes a node of ourStore or releaseStore. It is secured unless ca is nil.
func (b *bench) nodeSpec(name string, ca *harness.CA) harness.Spec {
	spec := harness.Spec{Durable: true, Args: b.nodeFlags()}
	if name == releaseStore {
		spec.Program = b.builtProgram("dht-release")
	}
	if ca == nil {
		return spec
	}

	tokens := harness.NewTokenFile(b)
	ca.Write("secret", []byte("a secret of the bench"))
	spec.Token = tokens.ByName["admin"]
	spec.Dial = (&tls.Dialer{Config: ca.TLS("")}).DialContext
	spec.Args = append(spec.Args, "--tokens", tokens.Path, "--secret-file", ca.File("secret"),
		"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	return spec
}

func (b *bench) builtProgram(name string) string {
	b.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		b.Fatalf("%v: make bench-clients builds it into bin", err)
	}
	return path
}

// fill writes the keys of a load.
func (b *bench) fill(s *store, load app.Load) {
	load.Op = app.Fill
	filled := b.scope("fill", func(b *bench) { b.callApp(b.startApp(s), "App.Run", load, nil) })
	if !filled {
		b.Fatalf("%s lacks its keys", s.Store)
	}
}

// startApp starts an application with a client of the store.
func (b *bench) startApp(s *store) *rpc.Client {
	b.Helper()
	program := b.builtProgram(appPrograms[s.Store])
	process := b.startServer(func(port string) []string { return []string{program, port} })
	application, err := rpc.Dial("tcp", process.address)
	b.must(err)
	b.Cleanup(func() { application.Close() })

	b.callApp(application, "App.Connect", s.Cluster, nil)
	return application
}

func (b *bench) callApp(application *rpc.Client, method string, args, reply any) {
	b.Helper()
	select {
	case call := <-application.Go(method, args, reply, nil).Done:
		b.must(call.Error)
	case <-b.ctx.Done():
		b.must(b.ctx.Err())
	}
}

// appRow returns a row with an application of its own, so that it inherits no connections from another.
func (b *bench) appRow(name string, s *store, load app.Load) *row {
	b.Helper()
	if load.Op == app.List {
		b.fill(s, load)
	}
	if s.Store == ourStore {
		load.Profile = b.profile
	}

	application := b.startApp(s)
	r := &row{name: name, servers: s.servers, opsPerRequest: load.Watchers}
	r.run = func(_ context.Context, duration time.Duration) (*loadgen.Result, error) {
		var report app.Report
		load.Duration = duration
		b.callApp(application, "App.Run", load, &report)

		r.clientCPU = report.CPU
		result := &loadgen.Result{Elapsed: report.Elapsed}
		for _, took := range report.Latencies {
			result.Reads.Add(took) // no table tells reads from writes
		}
		return result, nil
	}
	return r
}
