package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"pipelinedht/tests/bench/app"
	"pipelinedht/tests/faultinject"
)

// alternativeOps maps an operation to an alternative that its table shows as an extra row for our store.
var alternativeOps = map[app.Op]app.Op{app.GetAtomic: app.GetBatch}

// compareClients prints a table for each selected load, with rows for our store and the stores selected by -beside. It
// ends with a summary that has one line for each row of our store.
func (b *bench) compareClients(over link, loads []app.Load, others ...string) {
	loads = slices.DeleteFunc(slices.Clone(loads), func(l app.Load) bool { return !b.isSelected(loadTitle(l, over)) })
	others = slices.DeleteFunc(slices.Clone(others), func(name string) bool { return !slices.Contains(b.beside, name) })
	if len(loads) == 0 {
		return
	}

	b.scope(string(over), func(b *bench) {
		if over != plainLink && over != tlsLink {
			b.cloud = faultinject.NewCloud(b, os.TempDir(), cmp.Or(b.siteRoundTrip, cloudRoundTrip), cloudFsync)
		}

		stores := []*store{b.startStore(ourStore, over)}
		heading := fmt.Sprintf("%-48s%9s", "Summary: our rate, and divided by theirs", "ops/s")
		for _, name := range others {
			stores = append(stores, b.startStore(name, over))
			heading += fmt.Sprintf("%12s", name)
		}

		summary := []string{heading}
		for _, load := range loads {
			b.scope(string(load.Op), func(b *bench) {
				summary = append(summary, b.compareStores(loadTitle(load, over), load, stores)...)
			})
		}
		b.printf("\n%s\n", strings.Join(summary, "\n"))
	})
}

// compareStores prints the table of one load, and returns its lines of the summary. The first store is ours.
func (b *bench) compareStores(title string, load app.Load, stores []*store) (summary []string) {
	byStore := make([][]*row, len(stores))
	for i, s := range stores {
		b.fill(s, load)
		byStore[i] = b.storeRows(s, load)
	}

	b.reportClients(title, slices.Concat(byStore...)...)
	if load.Op.IsOnAccounts() {
		for _, s := range stores {
			b.audit(s)
		}
	}

	for i, ours := range byStore[0] {
		if i > 0 {
			title = "  " + ours.name
		}
		line := fmt.Sprintf("%-48s%9.0f", title, ours.median(rate))
		for _, theirs := range byStore[1:] {
			best := slices.MaxFunc(theirs, func(x, y *row) int { return cmp.Compare(x.median(rate), y.median(rate)) })
			line += fmt.Sprintf("%12.2f", ours.ratio(rate, best))
		}
		summary = append(summary, line)
	}
	return summary
}

// storeRows returns the rows that a store has in the table of a load.
func (b *bench) storeRows(s *store, load app.Load) (rows []*row) {
	if s.Store == postgresStore {
		for _, size := range b.postgresPoolsFor(load) {
			size = min(size, load.Callers)
			rows = append(rows, b.appRow(fmt.Sprintf("%s, pool of %d", s.Store, size), s.withPool(size), load))
			if size == load.Callers {
				break
			}
		}
		return rows
	}

	rows = append(rows, b.appRow(s.Store, s, load))

	// TLS tables compare only with the last release, which has default options.
	if s.Store == ourStore && s.CAFile == "" && load.Language == inExpress {
		tuned := *s
		tuned.Tuned = true
		rows = append(rows, b.appRow("dht with options", &tuned, load))
	}
	if other, ok := alternativeOps[load.Op]; ok && s.Store == ourStore {
		load.Op = other
		rows = append(rows, b.appRow(fmt.Sprintf("%s: %s", s.Store, other), s, load))
	}
	return rows
}

func loadTitle(load app.Load, over link) string {
	if load.Op.IsBulk() {
		return bulkTitle(load)
	}

	what := string(load.Op)
	if load.Language != "" {
		what += " from " + load.Language
	}
	if load.Zipfian {
		what += " of Zipfian keys"
	}
	if load.Prefix == smallPrefix {
		what += " of small values"
	}
	return fmt.Sprintf("%s, %s, %s", what, countCallers(load.Callers), over)
}

func countCallers(n int) string {
	if n == 1 {
		return "1 caller"
	}
	return fmt.Sprint(n, " callers")
}

// reportClients measures and prints the rows. Each ratio is the first row's figure divided by the printed row's.
func (b *bench) reportClients(title string, rows ...*row) {
	b.Helper()
	b.takeTurns(rows)

	first := rows[0]
	totalCPU := func(s sample) float64 { return cpuPerOp(s) + clientCPUPerOp(s) }
	b.printf("\n%-48s%9s%9s%9s%17s%8s  %s / this row\n", title, "ops/s", "p50 ms", "p99 ms", "CPU us: servers", "client", first.name)
	for _, r := range rows {
		b.printf("%-48s%9.0f%9.2f%9.2f%17.1f%8.1f", r.name, r.median(rate), r.median(latency(0.50)), r.median(latency(0.99)),
			r.median(cpuPerOp), r.median(clientCPUPerOp))
		if r != first {
			b.printf("  rate %.2f, p50 %.2f, CPU %.2f", first.ratio(rate, r), first.ratio(latency(0.50), r), first.ratio(totalCPU, r))
		}
		b.printf("\n")
	}
}
