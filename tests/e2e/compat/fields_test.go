//go:build e2e

package compat_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// releasedFieldsFile lists what earlier releases exposed to programs: a line for each JSON field of a response, and
// for each metric with its labels.
//
//	/dht/status nodes[].memory.used number
//	/metrics dht_http_requests_total{code,method,route}
//
// Before a release, run this test with the flag -release, which adds what is new. Lines are never removed.
const releasedFieldsFile = "testdata/fields.txt"

var releaseFlag = flag.Bool("release", false, "add today's fields and metrics to the released ones")

var isNumber = regexp.MustCompile(`^\d+$`)

// collectFields adds a line for each field of a JSON value.
func collectFields(into map[string]bool, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		delete(v, "backlog") // only during a transfer, so whether a run sees it is chance
		for name, member := range v {
			if isNumber.MatchString(name) {
				name = "N" // a replica count
			}
			collectFields(into, path+"."+name, member)
		}
	case []any:
		for _, element := range v {
			collectFields(into, path+"[]", element)
		}
	case string:
		into[path+" string"] = true
	case float64:
		into[path+" number"] = true
	case bool:
		into[path+" bool"] = true
	}
}

// exposedFields returns those lines for a running node. key is used for /dht/ring?key=.
func exposedFields(t *testing.T, n *harness.Node, key string) map[string]bool {
	t.Helper()
	lines := make(map[string]bool)
	for _, path := range []string{"/dht/status", "/dht/ring", "/dht/ring?key=k", "/dht/raft"} {
		var body any
		must(t, n.JSON(strings.Replace(path, "=k", "="+key, 1), &body))
		top := make(map[string]bool)
		collectFields(top, "", body)
		for line := range top {
			lines[path+" "+strings.TrimPrefix(line, ".")] = true
		}
	}
	resp, err := n.Do("GET", "/metrics", nil)
	must(t, err)
	for _, series := range regexp.MustCompile(`(?m)^(dht_[a-z_]+)(\{.*\})? `).FindAllStringSubmatch(resp.Body, -1) {
		var labels []string
		for _, label := range regexp.MustCompile(`([a-z_]+)="`).FindAllStringSubmatch(series[2], -1) {
			labels = append(labels, label[1])
		}
		lines[fmt.Sprintf("/metrics %s{%s}", series[1], strings.Join(labels, ","))] = true
	}
	return lines
}

// Alerts, dashboards and scripts of users read these fields and metrics.
func TestReleasedFieldsAndMetricsStillExist(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1", "--cluster", "tests", "--zone", "a")
	first := harness.StartDurable(t, "peer2", "--cluster", "tests", "--zone", "b")
	must(t, n.Join(first.Contact()))
	// Some fields depend on timing, or on which node is the key's primary. Every run must see the same ones.
	harness.AwaitSettled(t, []*harness.Node{n, first})
	harness.Load(t, harness.NumberedPairs("key", 100), n)
	primaryKeys, err := n.Keys()
	must(t, err)
	harness.RunCLI(t, n, harness.ExitOK, "get", primaryKeys[0])
	harness.RunCLI(t, n, harness.ExitOK, "keys")
	now := exposedFields(t, n, primaryKeys[0])
	text, err := os.ReadFile(releasedFieldsFile)
	must(t, err)
	released := make(map[string]bool)
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !now[line] {
			t.Errorf("a release exposed %s, and this build does not", line)
		}
		released[line] = true
	}
	if *releaseFlag {
		maps.Copy(released, now)
		must(t, os.WriteFile(releasedFieldsFile, []byte(strings.Join(slices.Sorted(maps.Keys(released)), "\n")+"\n"), 0o644))
	}
}
