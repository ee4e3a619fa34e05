//go:build e2e

package deploy_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// requestSelector matches the route and the methods that a dashboard query selects.
var requestSelector = regexp.MustCompile(`route="([^"~]+)", method(=~|!~)"([A-Z|]+)"`)

type panel struct {
	Title   string
	Targets []struct{ Expr, LegendFormat string }
}

func dashboardPanels(t *testing.T) []panel {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/grafana.json"))
	must(t, err)
	var dashboard struct{ Panels []panel }
	must(t, json.Unmarshal(text, &dashboard))
	return dashboard.Panels
}

func TestDashboardClassifiesRequests(t *testing.T) {
	t.Parallel()
	requests := []struct{ route, method, kind string }{
		{"/db/{key}", "GET", "read"}, {"/db/{key}", "HEAD", "read"},
		{"/db/{key}", "PUT", "write"}, {"/db/{key}", "POST", "write"}, {"/db/{key}", "PATCH", "write"}, {"/db/{key}", "DELETE", "write"},
		{"/db", "GET", "list"}, {"/db", "HEAD", "list"}, {"/db", "POST", "batch"},
	}

	seen := 0
	for _, panel := range dashboardPanels(t) {
		for _, target := range panel.Targets {
			query := requestSelector.FindStringSubmatch(target.Expr)
			if query == nil {
				continue
			}

			seen++
			methods := regexp.MustCompile("^(" + query[3] + ")$")
			for _, r := range requests {
				counted := r.route == query[1] && methods.MatchString(r.method) == (query[2] == "=~")
				if counted != (r.kind == target.LegendFormat) {
					t.Errorf("%q: is %s %s a %s? The dashboard says %v", panel.Title, r.method, r.route, target.LegendFormat, counted)
				}
			}
		}
	}

	if want := 6; seen != want { // rates of four kinds of requests, and latencies of two
		t.Errorf("%d queries are about single kinds of requests, want %d", seen, want)
	}
}

// In the first minute peer1 is ready and reports 1, while peer2 is cut off and reports 64. In the second minute
// neither is ready.
func TestDashboardBelievesReadyNodes(t *testing.T) {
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
