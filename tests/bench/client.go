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
		nodes := b.startFull(c.durable)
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
	one := &line{name: method + " at one primary", load: b.load(b.keysOf(nodes[0]), reads, all[0]), servers: all}
	anyNode := &line{name: method + " at any node", load: b.load(b.numbered(), reads, all...), servers: all}
	routed := &line{name: method + " at all primaries", load: b.load(nil, reads, all...), servers: all, against: []*line{one, anyNode}}
	for i, n := range nodes {
		routed.load.Targets[i].Keys = b.keysOf(n)
	}
	b.report(title, one, anyNode, routed)
}

// reportGoClient compares three ways to reach a cluster with the Go client. With the addresses of all nodes,
// the client asks each key's primary. With one address, it asks that node, which is the primary of a third of
// the keys. The best case is a program that happens to ask its node only for keys of which it is the primary.
func (b *bench) reportGoClient(title, method string, nodes []*harness.Node) {
	var addresses []string
	var anyKeys, ownKeys []goProgram
	for _, n := range nodes {
		addresses = append(addresses, n.Address())
		anyKeys = append(anyKeys, goProgram{client.New(n.Address()), b.numbered()})
		ownKeys = append(ownKeys, goProgram{client.New(n.Address()), b.keysOf(n)})
	}
	routed := []goProgram{{client.New(addresses[0], addresses[1:]...), b.numbered()}}
	with := func(name string, programs []goProgram, against ...*line) *line {
		run := func(ctx context.Context, lasting time.Duration) (*loadgen.Result, error) {
			return b.runPrograms(ctx, programs, method == "GET", lasting)
		}
		return &line{name: method + name, run: run, servers: servers(nodes...), against: against}
	}
	one, best := with(" with one address", anyKeys), with(" at the primary", ownKeys)
	b.report(title, best, one, with(" with all addresses", routed, best, one))
}

// goProgram is a program with the Go client, and the keys that it uses.
type goProgram struct {
	*client.Client
	keys loadgen.Keys
}

// runPrograms runs all programs at the same time. Together they have as many requests under way as other
// loads have connections.
func (b *bench) runPrograms(ctx context.Context, programs []goProgram, reads bool, lasting time.Duration) (*loadgen.Result, error) {
	var running sync.WaitGroup
	begun := time.Now()
	tallies := make([]loadgen.Tally, b.connections)
	for i := range tallies {
		running.Go(func() {
			p, t, value := programs[i%len(programs)], &tallies[i], loadgen.RandomValue(b.valueBytes)
			for sent := time.Now(); sent.Sub(begun) < lasting && t.Err == nil; sent = time.Now() {
				key := string(p.keys.Append(nil, rand.IntN(p.keys.Count())))
				if reads {
					var v client.Value
					if v, t.Err = p.Get(ctx, key); t.Err == nil && !v.Found {
						t.Err = fmt.Errorf("%s has no value", key)
					}
					t.Reads.Add(time.Since(sent))
				} else {
					_, t.Err = p.Put(ctx, key, value, client.PutOptions{})
					t.Writes.Add(time.Since(sent))
				}
			}
		})
	}
	running.Wait()
	result := &loadgen.Result{Elapsed: time.Since(begun)}
	for i := range tallies {
		result.Merge(&tallies[i])
	}
	return result, result.Err
}
