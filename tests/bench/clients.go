package main

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/bench/app"
)

// clientsCommand is the subcommand that measures where an application stands: through each store's own Go client.
const clientsCommand = "clients"

var clientParts = []part{
	{"calls", measureCalls}, {"documents", measureDocuments}, {"watchers", measureWatchers},
	{"crowd", measureCrowd}, {"release", measureRelease}, {"surge", measureSurge},
}

func parseClientsFlags(args []string) (settings, error) {
	s := settings{partitions: 1024}
	names := partNames(clientParts)
	flags := flag.NewFlagSet("bench clients", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "parts to run, separated by commas")
	flags.Func("rows", "`regexp` that selects tables by their title, such as 'Get, 64 callers, plain'", s.setRows)
	beside := flags.String("beside", "etcd,NATS,release", "stores to compare with, separated by commas; may be empty")
	flags.IntVar(&s.rounds, "rounds", 5, "rounds of each row; its figures are their medians")
	flags.DurationVar(&s.roundTime, "time", 400*time.Millisecond, "length of one round of one row")
	flags.IntVar(&s.keys, "keys", 10_000, "keys in a cluster")
	flags.IntVar(&s.valueBytes, "value", 200, "bytes of a JSON document, except in the part documents")
	flags.IntVar(&s.watches, "watchers", 300, "clients that watch one prefix")
	flags.StringVar(&s.profile, "cpuprofile", "", "`file` for a profile of our client in its last round")
	if err := flags.Parse(args); err != nil {
		return s, err
	}

	if flags.NArg() > 0 || min(s.rounds, s.keys, s.watches) < 1 || s.roundTime <= 0 || s.valueBytes < app.MinValueBytes {
		return s, fmt.Errorf("there are flags only; numbers and times are positive, with at least %d bytes in a value", app.MinValueBytes)
	}
	var err error
	s.only, err = choose("-only", *only, names)
	if err == nil && *beside != "" {
		s.beside, err = choose("-beside", *beside, []string{etcdStore, natsStore, releaseStore})
	}
	return s, err
}

// measureCalls compares single reads and writes with etcd's and NATS's.
func measureCalls(b *bench) {
	var loads []app.Load
	for _, op := range []app.Op{app.Get, app.Put} {
		for _, callers := range []int{1, 64, 512} {
			loads = append(loads, b.appLoad(op, callers))
		}
	}
	b.compareClients(plainLink, loads, etcdStore, natsStore)
	b.compareClients(tlsLink, loads, etcdStore, natsStore, releaseStore)
}

// measureDocuments lists a folder of 50 documents of 1 kB, among the other keys.
func measureDocuments(b *bench) {
	load := app.Load{Op: app.List, Callers: 8, Prefix: "folder/", Keys: 50, ValueBytes: 1000}
	b.compareClients(plainLink, []app.Load{load}, etcdStore)
}

// measureWatchers counts the events that many watchers of one prefix receive. Its callers are the writers.
func measureWatchers(b *bench) {
	var loads []app.Load
	for _, writers := range []int{1, 8} {
		load := b.appLoad(app.Watch, writers)
		load.Prefix = fmt.Sprintf("watched%d/", writers)
		load.Watchers = b.watches
		loads = append(loads, load)
	}
	b.compareClients(plainLink, loads, etcdStore)
}

// measureRelease shows what a lone caller pays for all that is new since the last release, in client and nodes.
func measureRelease(b *bench) {
	b.compareClients(plainLink, []app.Load{b.appLoad(app.Get, 1), b.appLoad(app.Put, 1)}, releaseStore)
}

// measureCrowd shows whether a call costs more among many callers, as it does if they open and close connections.
func measureCrowd(b *bench) {
	ours := b.startStore(ourStore, tlsLink)
	few := b.appRow("50 callers", ours, b.appLoad(app.Get, 50))
	many := b.appRow("300 callers", ours, b.appLoad(app.Get, 300))
	b.reportClients("Get, TLS", many, few)
}

// appLoad returns a load on the keys that every store is filled with.
func (b *bench) appLoad(op app.Op, callers int) app.Load {
	return app.Load{Op: op, Callers: callers, Prefix: "user/", Keys: b.keys, ValueBytes: b.valueBytes}
}

// compareClients prints a table for each selected load, with a row for our store and for each selected other one.
func (b *bench) compareClients(over link, loads []app.Load, others ...string) {
	title := func(l app.Load) string { return fmt.Sprintf("%s, %s, %s", l.Op, countCallers(l.Callers), over) }
	loads = slices.DeleteFunc(slices.Clone(loads), func(l app.Load) bool { return !b.isSelected(title(l)) })
	if len(loads) == 0 {
		return
	}

	b.scope(string(over), func(b *bench) {
		stores := []*store{b.startStore(ourStore, over)}
		for _, name := range others {
			if slices.Contains(b.beside, name) {
				stores = append(stores, b.startStore(name, over))
			}
		}

		for _, load := range loads {
			b.scope(string(load.Op), func(b *bench) {
				var rows []*row
				for _, s := range stores {
					rows = append(rows, b.appRow(s.Store, s, load))
				}
				b.reportClients(title(load), rows...)
			})
		}
	})
}

func countCallers(n int) string {
	if n == 1 {
		return "1 caller"
	}
	return fmt.Sprint(n, " callers")
}

// reportClients runs the rows, and prints each with the ratios of the first row to it.
func (b *bench) reportClients(title string, rows ...*row) {
	b.Helper()
	b.takeTurns(rows)

	first := rows[0]
	totalCPU := func(s sample) float64 { return cpuPerOp(s) + clientCPUPerOp(s) }
	b.printf("\n%-28s%9s%9s%9s%17s%8s  %s / this row\n", title, "ops/s", "p50 ms", "p99 ms", "CPU us: servers", "client", first.name)
	for _, r := range rows {
		b.printf("%-28s%9.0f%9.2f%9.2f%17.1f%8.1f", r.name, r.median(rate), r.median(latency(0.50)), r.median(latency(0.99)),
			r.median(cpuPerOp), r.median(clientCPUPerOp))
		if r != first {
			b.printf("  rate %.2f, p50 %.2f, CPU %.2f", first.ratio(rate, r), first.ratio(latency(0.50), r), first.ratio(totalCPU, r))
		}
		b.printf("\n")
	}
}
