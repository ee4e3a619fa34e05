//go:build e2e

package sdk_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// A node of level 14 never matches the ETag "absent", so a compare-and-swap loop on a missing key would not end.
func TestSDKSendsVersionAbsentAsIfNoneMatch(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeClusterAt(t, 14, "403")
		writes := make(chan string, 1)
		node := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				body, _ := io.ReadAll(r.Body)
				writes <- strings.ToLower(fmt.Sprint(r.Header, string(body)))
			}
			nodes.serve("a", w, r)
		}))

		for _, version := range []string{"absent", `"absent"`, `W/"absent-gzip"`} {
			lines := args{"operations": []args{{"op": "put", "key": "k", "version": version}}}
			for call, with := range map[string]args{"put": {"key": "k", "value": "v", "version": version}, "batch": lines, "atomic": lines} {
				_, end := d.do(t, target{Nodes: []string{node.URL}}, call, with)
				if len(writes) == 0 {
					t.Fatalf("%s with %s has sent nothing: %s", call, version, end)
				}
				if sent := <-writes; !strings.Contains(sent, "if-none-match") || strings.Contains(sent, "if-match") {
					t.Errorf("%s with %s has sent %s, want only if-none-match", call, version, sent)
				}
			}
		}
	})
}
