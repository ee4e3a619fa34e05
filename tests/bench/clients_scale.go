package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/bench/app"
)

// One machine cannot show the throughput of twelve, so the "scale" benchmark compares CPU time per request. If that
// cost were constant, twelve nodes would serve four times as many requests as three.
//
// However, twelve processes that share the cores raise the cost regardless of the design. The baseline is therefore a
// control group of four independent three-node clusters under the same total load. It suffers the same contention, but
// has none of the overhead of a larger cluster.

// The load grows with the cluster: every unitNodes nodes add one application with unitCallers callers, and the number
// of keys set by -keys.
const (
	unitNodes   = 3
	unitCallers = 64
)

var (
	scaleSizes = []int{3, 6, 12}
	scaleOps   = []app.Op{app.Get, app.GetBatch, app.Latest, app.Put, app.Transfer} // reads first, before any compactions
)

// measureScale estimates how throughput grows with cluster size, and compares each size with the last release.
func measureScale(b *bench) {
	for _, nodes := range scaleSizes {
		ops := slices.DeleteFunc(slices.Clone(scaleOps), func(op app.Op) bool { return !b.isSelected(scaleTitle(op, nodes)) })
		if len(ops) == 0 {
			continue
		}

		// Start new nodes for each comparison, so that both sides have the same history and no idle third fleet
		// competes for CPU.
		for _, other := range []string{controlStore, releaseStore} {
			if slices.Contains(b.beside, other) {
				b.scope(fmt.Sprint(other, nodes), func(b *bench) { b.compareFleets(nodes, other, ops) })
			}
		}
	}
}

func scaleTitle(op app.Op, nodes int) string { return fmt.Sprintf("%s, %d nodes", op, nodes) }

// compareFleets prints a table with a line for each operation. The "gain" column estimates our cluster's throughput
// divided by that of a single cluster in the other fleet, assuming one machine per node.
func (b *bench) compareFleets(nodes int, other string, ops []app.Op) {
	ours := b.startFleet(ourStore, nodes)
	theirs := b.startFleet(other, nodes)
	b.measureIdleFleets(ours, theirs)

	b.printf("\n%-34s%18s%18s%18s%11s%7s\n", "Ours, and beside it the "+other, "ops/s", "CPU us", "reads and writes", "CPU ratio", "gain")
	for _, op := range ops {
		b.scope(string(op), func(b *bench) {
			our := b.fleetRow(ours, op)
			their := b.fleetRow(theirs, op)
			b.takeTurns([]*row{our, their})
			if op.IsOnAccounts() {
				for _, s := range slices.Concat(ours.clusters, theirs.clusters) {
					b.audit(s)
				}
			}

			cpuRatio := medianRatio(our.values(ours.cpuAboveIdle), their.values(theirs.cpuAboveIdle))
			gain := float64(len(theirs.clusters)) / cpuRatio
			b.printf("%-34s%11.0f%7.0f", scaleTitle(op, nodes), our.median(rate), their.median(rate))
			b.printf("%11.0f%7.0f", our.median(ours.cpuAboveIdle), their.median(theirs.cpuAboveIdle))
			b.printf("%11.1f%7.1f", our.median(ours.syscallsAboveIdle), their.median(theirs.syscallsAboveIdle))
			b.printf("%11.2f%7.2f\n", cpuRatio, gain)
		})
	}
}

// fleet is one side of a scaling comparison: a set of our nodes that form one cluster, or several clusters of equal
// size.
type fleet struct {
	clusters []*store
	servers  []server // the nodes of all clusters
	keys     int      // keys per cluster

	// Total resource usage of the servers when idle.
	idleCores    float64
	idleSyscalls float64 // per second
}

// startFleet starts and fills the nodes of ourStore, releaseStore or controlStore.
func (b *bench) startFleet(name string, nodes int) *fleet {
	clusterNodes := nodes
	if name == controlStore {
		name = ourStore
		clusterNodes = unitNodes
	}

	f := &fleet{keys: b.keys * clusterNodes / unitNodes}
	sized := *b
	sized.keys = f.keys
	for range nodes / clusterNodes {
		s := sized.startStoreOf(clusterNodes, name, plainLink)
		f.clusters = append(f.clusters, s)
		f.servers = append(f.servers, s.servers...)
	}
	return f
}

// measureIdleFleets sets idleCores and idleSyscalls for each fleet.
func (b *bench) measureIdleFleets(fleets ...*fleet) {
	rest := func(_ context.Context, duration time.Duration) (*loadgen.Result, error) {
		start := time.Now()
		time.Sleep(duration)
		return &loadgen.Result{Elapsed: time.Since(start)}, nil
	}
	cores := func(s sample) float64 { return s.cpu.Seconds() / s.Elapsed.Seconds() }
	syscallRate := func(s sample) float64 { return float64(s.syscalls) / s.Elapsed.Seconds() }

	var rows []*row
	for _, f := range fleets {
		rows = append(rows, &row{servers: f.servers, run: rest, countsSyscalls: true})
	}
	resting := *b
	resting.rounds = min(b.rounds, 3) // idle usage varies little, so few rounds suffice
	resting.takeTurns(rows)

	for i, f := range fleets {
		f.idleCores = rows[i].median(cores)
		f.idleSyscalls = rows[i].median(syscallRate)
	}
}

// cpuAboveIdle is cpuPerOp minus the nodes' idle CPU usage, which would be negligible on separate machines.
func (f *fleet) cpuAboveIdle(s sample) float64 {
	idle := time.Duration(f.idleCores * float64(s.Elapsed))
	return s.perOp(s.cpu - idle)
}

// syscallsAboveIdle returns the read and write system calls per operation, excluding those that idle nodes make.
func (f *fleet) syscallsAboveIdle(s sample) float64 {
	idle := f.idleSyscalls * s.Elapsed.Seconds()
	return (float64(s.syscalls) - idle) / float64(s.Done())
}

// fleetRow returns a row with one application per three nodes. Each application knows all addresses of its cluster.
func (b *bench) fleetRow(f *fleet, op app.Op) *row {
	load := b.appLoad(op, unitCallers)
	load.Keys = f.keys

	var applications []storeApp
	for _, s := range f.clusters {
		b.fill(s, load)
		for range len(s.servers) / unitNodes {
			applications = append(applications, storeApp{b.startApp(s.Cluster), s})
		}
	}

	r := b.rowOfApps(string(op), f.servers, load, applications...)
	r.countsSyscalls = true
	b.runRound(r, b.roundTime) // a new client must first learn the map, and connect to each node
	return r
}
