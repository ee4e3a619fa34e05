package chaos

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
)

// report is the result of one run. make chaos appends it to bin/chaos.jsonl, with the field names as JSON keys.
type report struct {
	Seed       uint64
	Nodes      int
	Storage    string // disk or memory
	Network    string // direct or proxies
	Zones      int    // 0 if the cluster has no zones
	Partitions int
	Size       size `json:",omitempty"`
	Took       time.Duration

	Faults     []faultReport
	Done       int // requests that were executed
	Failed     int // requests that certainly had no effect: 503, or no connection
	Unknown    int // requests that may have had an effect: 504, or a connection that broke
	Registers  int // keys whose history was checked
	Once       int // keys that were written once and acknowledged
	Violations []string

	Transactions lincheck.TxnCounts // the requests that were transactions
	Repeats      int                // responses replayed for a retry with the same Idempotency-Key

	Listings   int // small listings, folders and counts that were compared with their model
	Points     int // restore points that matched a full backup of the same moment
	Increments int // how many of those restore points were incremental
	Pages      int // pages of keys that the final members compared across replicas since they last started
}

type faultReport struct {
	Name       string
	Settled    bool          // the cluster was settled when the fault began
	Took       time.Duration // from injection until the fault was lifted
	FailedWell int           // requests that failed through healthy nodes
}

func newReport(seed uint64, s shape) *report {
	r := &report{Seed: seed, Nodes: s.nodes, Storage: "memory", Network: "direct", Partitions: s.partitions, Size: s.size}
	if s.zoned {
		r.Zones = zones
	}
	if s.durable {
		r.Storage = "disk"
	}
	if s.proxied {
		r.Network = "proxies"
	}
	return r
}

// shape describes the run's cluster. The summary groups runs by it.
func (r *report) shape() string {
	nodes := fmt.Sprintf("%d nodes", r.Nodes)
	if r.Zones > 0 {
		nodes += fmt.Sprintf(" in %d zones", r.Zones)
	}
	if r.Size != "" {
		nodes += ", " + string(r.Size)
	}
	return fmt.Sprintf("%s, %s, %s", nodes, r.Storage, r.Network)
}

// save appends the report to a file.
func (r *report) save(path string) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(append(line, '\n'))
	return err
}

func readReports(path string) ([]*report, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var all []*report
	for in := json.NewDecoder(f); in.More(); {
		r := new(report)
		if err := in.Decode(r); err != nil {
			return nil, fmt.Errorf("%s: run %d: %w", path, len(all)+1, err)
		}
		all = append(all, r)
	}
	return all, nil
}

// summaryTables returns two Markdown tables: the runs by kind of cluster, and the faults by name.
func summaryTables(all []*report) string {
	var w strings.Builder
	fmt.Fprintln(&w, "| cluster | runs | time | faults | requests | failed | unknown | registers | written once | "+
		"transactions: committed, refused, failed, unknown | repeats | listings | points, increments | compared pages | violations |")
	fmt.Fprintln(&w, "| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |")

	byCluster := make(map[string][]*report)
	byFault := make(map[string][]faultReport)
	for _, r := range all {
		byCluster[r.shape()] = append(byCluster[r.shape()], r)
		for _, f := range r.Faults {
			byFault[f.Name] = append(byFault[f.Name], f)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(byCluster)) {
		writeSum(&w, name, byCluster[name])
	}
	writeSum(&w, "**all**", all)

	fmt.Fprintln(&w, "\n| fault | times | failed through others: median, most |")
	fmt.Fprintln(&w, "| --- | --- | --- |")
	for _, name := range slices.Sorted(maps.Keys(byFault)) {
		writeFault(&w, name, byFault[name])
	}
	return w.String()
}

func writeSum(w *strings.Builder, name string, all []*report) {
	var sum report
	for _, r := range all {
		sum.Took += r.Took
		sum.Faults = append(sum.Faults, r.Faults...)
		sum.Done += r.Done
		sum.Failed += r.Failed
		sum.Unknown += r.Unknown
		sum.Registers += r.Registers
		sum.Once += r.Once
		sum.Transactions.Committed += r.Transactions.Committed
		sum.Transactions.Refused += r.Transactions.Refused
		sum.Transactions.Failed += r.Transactions.Failed
		sum.Transactions.Unknown += r.Transactions.Unknown
		sum.Repeats += r.Repeats
		sum.Listings += r.Listings
		sum.Points += r.Points
		sum.Increments += r.Increments
		sum.Pages += r.Pages
		sum.Violations = append(sum.Violations, r.Violations...)
	}

	txns := sum.Transactions
	fmt.Fprintf(w, "| %s | %d | %v | %d | %d | %d | %d | %d | %d | %d, %d, %d, %d | %d | %d | %d, %d | %d | %d |\n", name, len(all), sum.Took.Round(time.Second),
		len(sum.Faults), sum.Done+sum.Failed+sum.Unknown, sum.Failed, sum.Unknown, sum.Registers, sum.Once,
		txns.Committed, txns.Refused, txns.Failed, txns.Unknown, sum.Repeats, sum.Listings, sum.Points, sum.Increments, sum.Pages,
		len(sum.Violations))
}

// writeFault writes one row of the fault table. Failed requests count only if the cluster was settled beforehand.
func writeFault(w *strings.Builder, name string, all []faultReport) {
	var failed []int
	for _, f := range all {
		if f.Settled {
			failed = append(failed, f.FailedWell)
		}
	}
	requests := ""
	if len(failed) > 0 {
		slices.Sort(failed)
		requests = fmt.Sprintf("%d, %d", failed[len(failed)/2], failed[len(failed)-1])
	}
	fmt.Fprintf(w, "| %s | %d | %s |\n", name, len(all), requests)
}
