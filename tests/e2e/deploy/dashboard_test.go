//go:build e2e

package deploy_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

type panel struct {
	Title   string
	Targets []struct{ Expr string }
}

func dashboardPanels(t *testing.T) []panel {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/grafana.json"))
	must(t, err)
	var dashboard struct{ Panels []panel }
	must(t, json.Unmarshal(text, &dashboard))
	return dashboard.Panels
}

// Counting requests by route would count a batch or transaction only once, regardless of its operations.
func TestDashboardCountsOperations(t *testing.T) {
	t.Parallel()
	seen := 0
	for _, panel := range dashboardPanels(t) {
		for _, target := range panel.Targets {
			if strings.Contains(target.Expr, `route="/db`) {
				t.Errorf("%q counts requests", panel.Title)
			}
			if strings.Contains(target.Expr, "dht_operation") {
				seen++
			}
		}
	}

	if want := 3; seen != want { // their rate, latency and failures
		t.Errorf("%d queries are about operations, want %d", seen, want)
	}
}

// In the first minute peer1 is ready and reports 1, while peer2 is cut off and reports 64. In the second minute
// neither is ready.
func TestDashboardPrefersMetricsFromReadyNodes(t *testing.T) {
	t.Parallel()
	harness.Need(t, "promtool")
	seriesByPanel := map[string]string{
		"Nodes down":                     `dht_nodes{state="down"}`,
		"Under-replicated partitions":    "dht_partitions_lacking_copies",
		"Unavailable partitions":         "dht_partitions_unserved",
		"Partitions that take no writes": "dht_partitions_unwritable",
		"Replicas to create":             "dht_copies_to_make",
		"Space lacking after a loss":     `dht_repair_shortfall_bytes{lost="node"}`,
	}

	type object = map[string]any
	var input, checks []object
	addSeries := func(series, peer1, peer2 string) {
		input = append(input,
			object{"series": withTargetLabels(series, "peer1"), "values": peer1},
			object{"series": withTargetLabels(series, "peer2"), "values": peer2})
	}

	addSeries("dht_ready", "1 0", "0 0")
	for _, panel := range dashboardPanels(t) {
		series, isAboutCluster := seriesByPanel[panel.Title]
		if !isAboutCluster {
			continue
		}
		delete(seriesByPanel, panel.Title)
		addSeries(series, "1 1", "64 64")
		query := "sum(" + strings.ReplaceAll(panel.Targets[0].Expr, "$job", "dht") + ")"
		for minute, want := range []int{1, 64} {
			checks = append(checks, object{"expr": query, "eval_time": fmt.Sprint(minute, "m"), "exp_samples": []object{{"labels": "{}", "value": want}}})
		}
	}
	if len(seriesByPanel) > 0 {
		t.Errorf("the dashboard lacks the panels %v", seriesByPanel)
	}

	text, err := json.Marshal(object{"tests": []object{{"interval": "1m", "input_series": input, "promql_expr_test": checks}}})
	must(t, err)
	path := filepath.Join(t.TempDir(), "dashboard.yml")
	must(t, os.WriteFile(path, text, 0o600))
	out, err := exec.Command("promtool", "test", "rules", path).CombinedOutput()
	if err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
