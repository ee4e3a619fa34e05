package tests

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

// history is the data that Prometheus has stored about a cluster. For each series it has one value a minute,
// in the notation of "promtool test rules". "1x30" is 31 times the same value, "0+5x30" rises by 5 each
// minute, and "stale" means that the node no longer answers.
type history map[string]string

// scrape returns the current metrics of a node, with the labels that Prometheus adds. In the history each
// value stays the same.
func scrape(t *testing.T, n *harness.Node) history {
	t.Helper()
	answer, err := n.Do("GET", "/metrics", nil)
	must(t, err)
	h := history{inPrometheus("up", n.Name): lasting("1")}
	for line := range strings.Lines(answer.Body) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if isAboutKeys := !strings.Contains(series, "route=") || strings.Contains(series, `route="/db/{key}"`); isAboutKeys && strings.HasPrefix(series, "dht_") {
			h[inPrometheus(series, n.Name)] = lasting(value)
		}
	}
	return h
}

func inPrometheus(series, instance string) string {
	name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
	return strings.TrimSuffix(fmt.Sprintf(`%s{job="dht",instance=%q,%s`, name, instance, labels), ",") + "}"
}

// minutes is the length of each history.
const minutes = 600

func lasting(value string) string { return fmt.Sprintf("%sx%d", value, minutes) }

var labelValue = regexp.MustCompile(`"[^"]*"`)

// set changes the values of series of a node, or adds series. A test with a series that no node has would
// prove nothing. So the history must already have a series with the same name and the same labels. The values
// of the labels may differ.
func (h history) set(t *testing.T, instance string, series map[string]string) {
	t.Helper()
	shape := func(s string) string { return labelValue.ReplaceAllString(s, "") }
	for name, values := range series {
		name = inPrometheus(name, instance)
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

// requests sets the number of PUTs that peer1 has answered with this status code.
func (h history) requests(t *testing.T, code string, values string) {
	t.Helper()
	h.set(t, "peer1", map[string]string{fmt.Sprintf(`dht_http_requests_total{code=%q,method="PUT",route="/db/{key}"}`, code): values})
}

// end ends all series of a node after some minutes, as when its process ends.
func (h history) end(instance string, after int) {
	for series, values := range h {
		if strings.Contains(series, fmt.Sprintf("instance=%q", instance)) {
			value, _, _ := strings.Cut(values, "x")
			h[series] = fmt.Sprintf("%sx%d stale", value, after)
		}
	}
	h[inPrometheus("up", instance)] = fmt.Sprintf("1x%d 0x%d", after, minutes-after)
}

// troubles has the metrics of all running nodes, in each state that the alerts are about.
type troubles struct{ healthy, oneDead, twoDead []history }

// makeTroubles starts three nodes, kills two of them one after the other, and scrapes the nodes in each
// state.
func makeTroubles(t *testing.T) (seen troubles) {
	t.Helper()
	a := harness.NewCA(t)
	a.Issue("node", 1000*time.Hour)
	nodes := harness.DurableCluster(t, 3, "--tls-cert", a.File("node.crt"), "--tls-key", a.File("node.key"))
	harness.AwaitSettled(t, nodes)
	must(t, nodes[0].Put("k", "v"))
	scrapeAll := func() (all []history) {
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
			if answer, err := nodes[0].Do("GET", "/metrics", nil); err != nil || !strings.Contains(answer.Body, "\n"+series+"\n") {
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

// join merges histories into one.
func join(parts ...history) history {
	all := make(history)
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

// alertCase is a history, and the alerts that must fire in it at some time. No other alert may fire.
type alertCase struct {
	name  string
	hours int // how much of the history counts
	build func(h history)
	fires []string
}

func TestLongAlertsFireExactlyWhenExpected(t *testing.T) {
	t.Parallel()
	harness.Need(t, "promtool")
	seen := makeTroubles(t)
	rules, err := filepath.Abs(filepath.Join(moduleRoot, "deploy/alerts.yml"))
	must(t, err)
	file := struct {
		RuleFiles []string `yaml:"rule_files"`
		Tests     []any
	}{RuleFiles: []string{rules}}
	for _, c := range alertCases(t, seen) {
		h := join(seen.healthy...)
		c.build(h)
		file.Tests = append(file.Tests, c.test(h))
	}
	text, err := yaml.Marshal(file)
	must(t, err)
	path := filepath.Join(t.TempDir(), "alerts.yml")
	must(t, os.WriteFile(path, text, 0o600))
	if out, err := exec.Command("promtool", "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// test returns the case in the format of promtool.
func (c *alertCase) test(h history) any {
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
