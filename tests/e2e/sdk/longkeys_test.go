//go:build e2e

package sdk_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// A listing's request and its Link header have the prefix, both bounds and the cursor. Percent-encoded, each takes 12 KiB.
func TestClientsPageThroughLongestKeysBehindProxies(t *testing.T) {
	t.Parallel()
	const keyCount = 1003 // the clients' pages have 1,000
	prefix := strings.Repeat("語", 1364)
	n := harness.Start(t, "peer1", "--partitions", "4")
	var keys []string
	var batch strings.Builder
	for i := range keyCount {
		keys = append(keys, fmt.Sprintf("%s%04d", prefix, i))
		fmt.Fprintf(&batch, `{"key":"%s","value":"v"}`+"\n", keys[i])
	}
	_, err := n.Do("POST", "/db", []byte(batch.String()), "Content-Type", "application/x-ndjson")
	must(t, err)

	routes := map[string]string{"direct": n.Address()}
	for _, server := range []webserver.Server{webserver.Nginx, webserver.HAProxy, webserver.Apache, webserver.Varnish} {
		proxy, settings := server.Documented(t)
		routes[proxy.Name] = proxy.Start(t, settings, n.Address()) + "/store"
		c := harness.NewClient(routes[proxy.Name])
		harness.Await(t, time.Minute, proxy.Name+" responds", c.CheckReady)
		c.Close()
	}

	for _, language := range []string{"go", "python3", "node", "node_http"} {
		var env []string
		if language == "node" {
			env = []string{"NODE_OPTIONS=" + harness.MatchIn(t, "docs/reference/http.md", "`(--max-http-header-size=\\d+)`")}
		}
		d := driverOf(t, language, env)
		for name, address := range routes {
			bounds := args{"prefix": prefix, "start": keys[1], "before": keys[keyCount-1]}
			result, end := d.do(t, target{Nodes: []string{"http://" + address}, Timeout: 20}, "keys", bounds)
			var got []string
			if json.Unmarshal([]byte(result), &got) != nil || !slices.Equal(got, keys[1:keyCount-1]) {
				t.Errorf("%s, %s: got %d keys and %q, want %d keys", language, name, len(got), end[max(len(end)-100, 0):], keyCount-2)
			}
		}
	}
}
