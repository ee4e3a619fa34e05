package chaos

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
)

func TestReportSummarizesSavedRuns(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "runs.jsonl")
	fault := func(settled bool, failed int) faultReport {
		return faultReport{Name: "kill one", Settled: settled, FailedWell: failed}
	}
	for _, r := range []*report{
		{Nodes: 3, Storage: "disk", Network: "direct", Took: time.Minute, Done: 100, Failed: 2, Unknown: 1, Registers: 5, Once: 10,
			Faults:       []faultReport{fault(true, 0), fault(false, 9)},
			Transactions: lincheck.TxnCounts{Committed: 40, Refused: 3, Failed: 2, Unknown: 1}, Repeats: 6, Listings: 70, Points: 9, Increments: 8,
			Pages: 11},
		{Nodes: 3, Storage: "disk", Network: "direct", Took: time.Minute, Done: 100, Registers: 5, Once: 10,
			Faults: []faultReport{fault(true, 3)}, Violations: []string{"lost"}},
		{Nodes: 5, Zones: 3, Storage: "memory", Network: "proxies", Took: time.Minute, Done: 7},
	} {
		if err := r.save(path); err != nil {
			t.Fatal(err)
		}
	}

	runs, err := readReports(path)
	if err != nil {
		t.Fatal(err)
	}
	text := summaryTables(runs)

	for _, line := range []string{
		"| 3 nodes, disk, direct | 2 | 2m0s | 3 | 203 | 2 | 1 | 10 | 20 | 40, 3, 2, 1 | 6 | 70 | 9, 8 | 11 | 1 |",
		"| 5 nodes in 3 zones, memory, proxies | 1 | 1m0s | 0 | 7 | 0 | 0 | 0 | 0 | 0, 0, 0, 0 | 0 | 0 | 0, 0 | 0 | 0 |",
		"| **all** | 3 | 3m0s | 3 | 210 | 2 | 1 | 10 | 20 | 40, 3, 2, 1 | 6 | 70 | 9, 8 | 11 | 1 |",
		"| kill one | 3 | 3, 3 |",
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("the line %q is missing in\n%s", line, text)
		}
	}
}
