package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

// measureClient shows what a client saves if it asks each key's primary itself. It does so with two clients.
// The load generator of dht bench costs little, so it shows what the nodes save. The Go client shares the cores
// with the nodes, and takes more of them than they do.
func measureClient(b *bench) {
	for _, c := range []struct {
		title, method string
		durable       bool
	}{{"three copies, in memory", "GET", false}, {"three copies, fsynced", "PUT", true}} {
		nodes := b.startPreloaded(c.durable)
		b.reportGenerator("dht bench, "+c.title, c.method, nodes)
		b.reportGoClient("the Go client, "+c.title, c.method, nodes)
	}
}

// reportGenerator compares requests that go to any node with the ones of dht bench --all-nodes.
func (b *bench) reportGenerator(title, method string, nodes []*harness.Node) {
	all, reads := servers(nodes...), 0.0
	if method == "GET" {
		reads = 1
	}
	one := &row{name: method + " at one primary", load: b.load(b.keysServedBy(nodes[0]), reads, all[0]), servers: all}
	anyNode := &row{name: method + " at any node", load: b.load(b.numberedKeys(), reads, all...), servers: all}
	routed := &row{name: method + " at all primaries", load: b.load(nil, reads, all...), servers: all, baselines: []*row{one, anyNode}}
	for i, n := range nodes {
		routed.load.Targets[i].Keys = b.keysServedBy(n)
	}
	b.report(title, one, anyNode, routed)
}

// reportGoClient compares three ways to reach a cluster with the Go client. With the addresses of all nodes,
// the client asks each key's primary. With one address, it asks that node, which is the primary of a third of
// the keys. The best case is a program that happens to ask its node only for keys of which it is the primary.
func (b *bench) reportGoClient(title, method string, nodes []*harness.Node) {
	var addresses []string
	var anyKeys, ownKeys []goClient
	for _, n := range nodes {
		addresses = append(addresses, n.Address())
		anyKeys = append(anyKeys, goClient{client.New(n.Address()), b.numberedKeys()})
		ownKeys = append(ownKeys, goClient{client.New(n.Address()), b.keysServedBy(n)})
	}
	routed := []goClient{{client.New(addresses[0], addresses[1:]...), b.numberedKeys()}}
	with := func(name string, clients []goClient, baselines ...*row) *row {
		run := func(ctx context.Context, duration time.Duration) (*loadgen.Result, error) {
			return b.runGoClients(ctx, clients, method == "GET", duration)
		}
		return &row{name: method + name, run: run, servers: servers(nodes...), baselines: baselines}
	}
	one, best := with(" with one address", anyKeys), with(" at the primary", ownKeys)
	b.report(title, best, one, with(" with all addresses", routed, best, one))
}

// goClient is a program with the Go client, and the keys that it uses.
type goClient struct {
	*client.Client
	keys loadgen.Keys
}

// runGoClients runs all programs at the same time. Together they have as many requests under way as other
// loads have connections.
func (b *bench) runGoClients(ctx context.Context, clients []goClient, reads bool, duration time.Duration) (*loadgen.Result, error) {
	var wg sync.WaitGroup
	start := time.Now()
	tallies := make([]loadgen.Tally, b.connections)
	for i := range tallies {
		wg.Go(func() {
			c, t, value := clients[i%len(clients)], &tallies[i], loadgen.RandomValue(b.valueBytes)
			for sent := time.Now(); sent.Sub(start) < duration && t.Err == nil; sent = time.Now() {
				key := string(c.keys.Append(nil, rand.IntN(c.keys.Count())))
				if reads {
					var v client.Value
					if v, t.Err = c.Get(ctx, key); t.Err == nil && !v.Found {
						t.Err = fmt.Errorf("%s has no value", key)
					}
					t.Reads.Add(time.Since(sent))
				} else {
					_, t.Err = c.Put(ctx, key, value, client.PutOptions{})
					t.Writes.Add(time.Since(sent))
				}
			}
		})
	}
	wg.Wait()
	result := &loadgen.Result{Elapsed: time.Since(start)}
	for i := range tallies {
		result.Merge(&tallies[i])
	}
	return result, result.Err
}
