//go:build e2e

package deploy_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

// metricHistory is what Prometheus has stored about a cluster: for each series one value per minute, in the notation
// of "promtool test rules". "1x30" is the same value 31 times, "0+5x30" rises by 5 each minute, and "stale" means
// that scrapes fail.
type metricHistory map[string]string

// scrape returns a history in which the current metrics of a node never change.
func scrape(t *testing.T, n *harness.Node) metricHistory {
	t.Helper()
	resp, err := n.Do("GET", "/metrics", nil)
	must(t, err)
	h := metricHistory{withTargetLabels("up", n.Name): constantSeries("1")}
	for line := range strings.Lines(resp.Body) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		isIdle := strings.HasPrefix(series, "dht_operations_total") && value == "0"
		isOtherBucket := strings.Contains(series, "_bucket") && !strings.Contains(series, `le="0.5"`)
		isUnused := isIdle || isOtherBucket || strings.Contains(series, "route=") // they would only slow promtool down
		if strings.HasPrefix(series, "dht_") && !isUnused {
			h[withTargetLabels(series, n.Name)] = constantSeries(value)
		}
	}
	return h
}

func withTargetLabels(series, instance string) string {
	name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
	return strings.TrimSuffix(fmt.Sprintf(`%s{job="dht",instance=%q,%s`, name, instance, labels), ",") + "}"
}

// historyMinutes is the length of each history.
const historyMinutes = 600

func constantSeries(value string) string { return fmt.Sprintf("%sx%d", value, historyMinutes) }

var labelValue = regexp.MustCompile(`"[^"]*"`)

// set replaces or adds series of a node. A case with a series that no node exports would prove nothing, so the
// history must already have one with the same name and label names. Label values may differ.
func (h metricHistory) set(t *testing.T, instance string, series map[string]string) {
	t.Helper()
	shape := func(s string) string { return labelValue.ReplaceAllString(s, "") }
	for name, values := range series {
		name = withTargetLabels(name, instance)
		known := false
		for existing := range h {
			known = known || shape(existing) == shape(name)
		}
		if !known {
			t.Errorf("no node has a series like %s", name)
		}
		h[name] = values
	}
}

// setPuts sets the count of puts with this result on peer1.
func (h metricHistory) setPuts(t *testing.T, result string, values string) {
	t.Helper()
	h.set(t, "peer1", map[string]string{fmt.Sprintf(`dht_operations_total{op="put",result=%q}`, result): values})
}

// markStale ends all series of a node after some minutes, as when its process exits.
func (h metricHistory) markStale(instance string, after int) {
	for series, values := range h {
		if strings.Contains(series, fmt.Sprintf("instance=%q", instance)) {
			value, _, _ := strings.Cut(values, "x")
			h[series] = fmt.Sprintf("%sx%d stale", value, after)
		}
	}
	h[withTargetLabels("up", instance)] = fmt.Sprintf("1x%d 0x%d", after, historyMinutes-after)
}

// scrapes holds the metrics of all running nodes in each state that the alerts are about.
type scrapes struct{ healthy, oneDead, twoDead []metricHistory }

// scrapeOutages starts three nodes, kills two of them one after the other, and scrapes each state.
func scrapeOutages(t *testing.T) (seen scrapes) {
	t.Helper()
	ca := harness.NewCA(t)
	ca.Issue("node", 1000*time.Hour)
	nodes := harness.DurableCluster(t, 3, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	harness.AwaitSettled(t, nodes)
	must(t, nodes[0].Put("k", "v"))

	scrapeAll := func() (all []metricHistory) {
		for _, n := range nodes {
			if n.Running() {
				all = append(all, scrape(t, n))
			}
		}
		return all
	}
	seen.healthy = scrapeAll()

	await := func(series string) {
		harness.Await(t, 30*time.Second, series, func() error {
			if resp, err := nodes[0].Do("GET", "/metrics", nil); err != nil || !strings.Contains(resp.Body, "\n"+series+"\n") {
				return fmt.Errorf("not yet: %v", err)
			}
			return nil
		})
	}

	nodes[2].Kill()
	await(`dht_nodes{state="down"} 1`)
	seen.oneDead = scrapeAll()

	nodes[1].Kill()
	await("dht_ready 0")
	seen.twoDead = scrapeAll()
	return seen
}

func mergeHistories(parts ...metricHistory) metricHistory {
	all := make(metricHistory)
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

// alertCase is a history, and the alerts that must fire in it at some time. No other alert may fire.
type alertCase struct {
	name  string
	hours int // how much of the history is evaluated
	build func(h metricHistory)
	fires []string
}

func TestAlertsFireExactlyWhenExpected(t *testing.T) {
	t.Parallel()
	harness.Need(t, "promtool")
	seen := scrapeOutages(t)
	rules, err := filepath.Abs(filepath.Join(moduleRoot, "deploy/alerts.yml"))
	must(t, err)
	file := struct {
		RuleFiles []string `yaml:"rule_files"`
		Tests     []any
	}{RuleFiles: []string{rules}}
	for _, c := range alertCases(t, seen) {
		h := mergeHistories(seen.healthy...)
		c.build(h)
		file.Tests = append(file.Tests, c.promtoolTest(h))
	}
	text, err := yaml.Marshal(file)
	must(t, err)
	path := filepath.Join(t.TempDir(), "alerts.yml")
	must(t, os.WriteFile(path, text, 0o600))
	if out, err := exec.Command("promtool", "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// promtoolTest returns the case in the format of promtool.
func (c *alertCase) promtoolTest(h metricHistory) any {
	type series struct{ Series, Values string }
	type sample struct {
		Labels string
		Value  int
	}
	var input []series
	for name, values := range h {
		input = append(input, series{name, values})
	}
	fires := []sample{}
	for _, alert := range slices.Sorted(slices.Values(c.fires)) {
		fires = append(fires, sample{fmt.Sprintf("{alertname=%q}", alert), 1})
	}
	return map[string]any{
		"name": c.name, "interval": "1m", "input_series": input,
		"promql_expr_test": []any{map[string]any{
			"expr":        fmt.Sprintf(`group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[%dh]))`, c.hours),
			"eval_time":   fmt.Sprintf("%dh", c.hours),
			"exp_samples": fires,
		}},
	}
}

// An alert on a metric that no node exports would never fire.
func TestAlertsAndDashboardUseExistingMetrics(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Cluster(t, 2, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))[0]
	for i := range 20 { // so that it leads some, and gets acknowledgements
		must(t, n.Put(fmt.Sprint("k", i), "v"))
	}

	resp, err := n.Do("GET", "/metrics", nil)
	must(t, err)
	for _, file := range []string{"deploy/alerts.yml", "deploy/grafana.json"} {
		text, err := os.ReadFile(filepath.Join(moduleRoot, file))
		must(t, err)
		names := regexp.MustCompile(`\b(dht|process)_\w+`).FindAllString(string(text), -1)
		if len(names) < 10 {
			t.Errorf("%s names only the metrics %q", file, names)
		}
		for _, name := range names {
			if !strings.Contains(resp.Body, "\n"+name+" ") && !strings.Contains(resp.Body, "\n"+name+"{") {
				t.Errorf("%s: no node has the metric %s", file, name)
			}
		}
	}
}
