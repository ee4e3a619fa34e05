//go:build e2e

package docs_test

import (
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

var (
	metricRow  = regexp.MustCompile("(?m)^\\| `(dht_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	metricType = regexp.MustCompile(`(?m)^# TYPE (dht_\w+) (\w+)\n\w+(\{.*\})? `) // with its first series
	labelName  = regexp.MustCompile(`[{,](\w+)="`)
)

// servedMetrics returns the type and the sorted labels of each metric, as in "histogram method route".
func servedMetrics(exposition string) map[string]string {
	tokens := make(map[string]string)
	for _, metric := range metricType.FindAllStringSubmatch(exposition, -1) {
		words := []string{metric[2]}
		for _, label := range labelName.FindAllStringSubmatch(metric[3], -1) {
			if label[1] != "le" {
				words = append(words, label[1])
			}
		}
		tokens[metric[1]] = strings.Join(words, " ")
	}
	return tokens
}

func TestMetricsReferenceMatchesNode(t *testing.T) {
	t.Parallel()
	// Some metrics exist only with a certificate, with an invalid file, or after a request or a backup.
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	start := func(name string) *harness.Node {
		return harness.StartSpec(t, harness.Spec{Name: name, Token: tokens.ByName["admin"], Args: []string{
			"--secret", harness.Secret, "--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
	}
	n := start("peer1")
	must(t, start("peer2").Join(n.Contact()))
	for i := range 20 { // so that peer1 leads some, and gets acknowledgements
		must(t, n.Put(fmt.Sprint("k", i), "v"))
	}

	_, err := n.Do("PUT", "/dht/last-backup?at="+time.Now().UTC().Format(time.RFC3339), nil)
	must(t, err)
	valid, err := os.ReadFile(tokens.Path)
	must(t, err)
	ca.Write("tokens", append(valid, "invalid\n"...))
	must(t, os.Rename(ca.File("tokens"), tokens.Path))
	var served map[string]string
	harness.Await(t, time.Minute, "the node has seen the invalid line", func() error {
		resp, err := n.Do("GET", "/metrics", nil)
		if served = servedMetrics(resp.Body); served["dht_file_fault_line"] == "" {
			return fmt.Errorf("no dht_file_fault_line: %v", err)
		}
		return nil
	})

	documented := make(map[string]string)
	for _, row := range metricRow.FindAllStringSubmatch(harness.ReadPage(t, "docs/reference/metrics.md").Prose, -1) {
		documented[row[1]] = strings.Join(strings.Fields(row[2]+strings.ReplaceAll(row[3], "`", "")), " ")
	}
	both := maps.Clone(served)
	maps.Copy(both, documented)
	for _, name := range slices.Sorted(maps.Keys(both)) {
		if served[name] != documented[name] {
			t.Errorf("%s: the node has %q, docs/reference/metrics.md has %q", name, served[name], documented[name])
		}
	}
}

func TestTroubleshootingCoversEveryAlert(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile(path.Join(moduleRoot, "deploy/alerts.yml"))
	must(t, err)
	alertsIn := func(text string) []string {
		return slices.Compact(slices.Sorted(slices.Values(regexp.MustCompile(`\bDHT[A-Z]\w+`).FindAllString(text, -1))))
	}
	got, want := alertsIn(harness.ReadPage(t, "docs/operations/troubleshooting.md").Prose), alertsIn(string(rules))
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("docs/operations/troubleshooting.md has the alerts\n%v, want\n%v", got, want)
	}
}
