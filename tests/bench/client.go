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

// measureClient shows what client-side routing saves, where each request goes straight to its key's primary. It uses
// two clients. The load generator of dht bench is cheap, so it shows what the nodes save. The Go client shares the
// cores with the nodes, and uses more CPU than they do.
func measureClient(b *bench) {
	for _, c := range []struct {
		title, method string
		durable       bool
	}{{"three replicas, in memory", "GET", false}, {"three replicas, fsynced", "PUT", true}} {
		nodes := b.startPreloaded(c.durable)
		b.reportGenerator("dht bench, "+c.title, c.method, nodes)
		b.reportGoClient("the Go client, "+c.title, c.method, nodes)
	}
}

// reportGenerator compares requests to any node with routed ones, as dht bench --all-nodes sends them.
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

// reportGoClient compares three ways to use the Go client. With all addresses, it routes each request to the key's
// primary. With one address, it sends everything to that node, which is the primary for a third of the keys. The best
// case is a client with one address that uses only that node's keys.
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

// goClient is a client with the keys that it uses.
type goClient struct {
	*client.Client
	keys loadgen.Keys
}

// runGoClients runs a closed loop over all clients, with as many requests in flight as other loads have connections.
func (b *bench) runGoClients(ctx context.Context, clients []goClient, reads bool, duration time.Duration) (*loadgen.Result, error) {
	var wg sync.WaitGroup
	start := time.Now()
	tallies := make([]loadgen.Tally, b.connections)
	for i := range tallies {
		wg.Go(func() {
			c := clients[i%len(clients)]
			t := &tallies[i]
			value := loadgen.RandomValue(b.valueBytes)
			for sent := time.Now(); sent.Sub(start) < duration && t.Err == nil; sent = time.Now() {
				key := string(c.keys.Append(nil, rand.IntN(c.keys.Count())))
				if reads {
					var v client.Value
					v, t.Err = c.Get(ctx, key)
					if t.Err == nil && !v.Found {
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
