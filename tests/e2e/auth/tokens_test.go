//go:build e2e

package auth_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The node that receives a request checks the permission, whichever node is the key's primary.
func TestTokenPermissionsAreTheSameOnEveryNode(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "web", "read:web/", "write:web/")
	tokens.Add(t, "reader", "read:")

	args := []string{"--tokens", tokens.Path, "--secret", harness.Secret}
	var nodes []*harness.Node
	for _, name := range []string{"peer1", "peer2"} {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{Name: name, Token: tokens.ByName["admin"], Args: args}))
	}
	must(t, nodes[1].Join(nodes[0].Contact()))
	pairs := harness.NumberedPairs("web/", 20).Union(harness.NumberedPairs("other/", 20)) // each node is primary for some
	harness.Load(t, pairs, nodes...)

	const get, put = "GET", "PUT"
	for _, n := range nodes {
		client := func(name string) func(want int, method, path, body string, headers ...string) string {
			c := harness.NewClient(n.Address())
			t.Cleanup(c.Close)
			c.Token = tokens.ByName[name]
			return func(want int, method, path, body string, headers ...string) string {
				t.Helper()
				resp, err := c.Do(method, path, []byte(body), headers...)
				if resp.Status != want {
					t.Errorf("%s: %s %s by %q: got %d %q, %v, want %d", n.Name, method, path, name, resp.Status, resp.Body, err, want)
				}
				return resp.Body
			}
		}
		web, reader, anonymous := client("web"), client("reader"), client("")

		for i, key := range pairs.Keys() {
			allowed := 403
			if strings.HasPrefix(key, "web/") {
				allowed = 200
			}

			anonymous(401, get, "/db/"+key, "")
			web(allowed, get, "/db/"+key, "")
			web(allowed, put, "/db/"+key, pairs[key])
			web(allowed, get, "/db/"+key, "", "Prefer", "wait=1")
			reader(200, get, "/db/"+key, "")
			reader(403, put, "/db/"+key, "spoilt")

			if i%10 == 0 {
				line := fmt.Sprintf(`{"key":%q,"value":%q}`, key, pairs[key])
				result := web(200, "POST", "/db", line, "Content-Type", "application/x-ndjson")
				if want := fmt.Sprintf(`{"status":%d`, allowed); !strings.HasPrefix(result, want) {
					t.Errorf("%s: %s in a batch: got %q, want %s", n.Name, key, result, want)
				}
			}
		}

		if got := strings.Count(web(200, get, "/db?prefix=web/", ""), "\n"); got != 20 {
			t.Errorf("%s: web sees %d keys, want 20", n.Name, got)
		}
		web(403, get, "/db?prefix=we", "")
		web(403, get, "/db?prefix=we&watch", "")
		web(403, get, "/db", "")

		anonymous(401, "POST", "/dht/leave", "")
		web(403, "POST", "/dht/leave", "")
		for route, allowed := range map[string]int{
			"/dht/peers": 200, "/dht/ring": 200, "/dht/status": 403, "/dht/raft": 403, "/metrics": 403, "/dht/leave": 403, "/dht/recover": 403,
		} {
			anonymous(401, get, route, "")
			web(allowed, get, route, "")
		}
		for _, route := range []string{"/", "/ui", "/healthz", "/readyz"} {
			anonymous(200, get, route, "")
		}
	}

	harness.Verify(t, pairs, nodes...)
	harness.CheckPeers(t, nodes...)
}

func TestTokenIsReadFromEnvironmentByCLI(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path}})

	for _, line := range []string{"put k v", "get k", "keys", "export", "lock l -- true", "peers", "where k", "status", "leave", "bench -t 100ms --keys 10"} {
		if r := tokens.RunAs(t, "admin", n, strings.Fields(line)...); r.Exit != harness.ExitOK {
			t.Errorf("dht %s: got exit status %d and %q", line, r.Exit, r.Stderr)
		}
		if r := tokens.RunAs(t, "stranger", n, strings.Fields(line)...); r.Exit != harness.ExitFailure || !strings.Contains(r.Stderr, "DHT_TOKEN") {
			t.Errorf("dht %s without a token: got exit status %d and %q, want %d and what to set", line, r.Exit, r.Stderr, harness.ExitFailure)
		}
	}

	// A token is valid exactly while it is in the file.
	before, err := os.ReadFile(tokens.Path)
	must(t, err)
	tokens.Add(t, "new", "read:")
	get := func(want int) func() error {
		return func() error {
			if r := tokens.RunAs(t, "new", n, "get", "k"); r.Exit != want {
				return fmt.Errorf("got exit status %d and %q, want %d", r.Exit, r.Stderr, want)
			}
			return nil
		}
	}

	harness.Await(t, 20*time.Second, "a new token", get(harness.ExitOK))
	must(t, os.WriteFile(tokens.Path, before, 0o600))
	harness.Await(t, 20*time.Second, "a token that is gone", get(harness.ExitFailure))
}

// TestTokenRevocationWorksDespiteInvalidLine replaces the line of a leaked token by an invalid line. The token's watch
// and long poll must end too, although no key changes.
func TestTokenRevocationWorksDespiteInvalidLine(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	before, err := os.ReadFile(tokens.Path)
	must(t, err)
	tokens.Add(t, "leaked", "read:")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path}})
	leaked := harness.NewClient(n.Address())
	t.Cleanup(leaked.Close)
	leaked.Token = tokens.ByName["leaked"]

	ended := make(chan harness.Response)
	for path, headers := range map[string][]string{"/db?watch&since=now": nil, "/db/k": {"Prefer", "wait=600"}} {
		expectStatus(t, "before", leaked, "/db/k", 200)
		go func() {
			resp, _ := leaked.DoContext(t.Context(), "GET", path, nil, headers...)
			ended <- resp
		}()
	}
	harness.Await(t, 10*time.Second, "a watch is open", func() error {
		if feeds, err := n.Metric("dht_http_feeds"); err != nil || feeds != 1 {
			return fmt.Errorf("%v watches, %v", feeds, err)
		}
		return nil
	})

	// By rename, or the node could read the file while it is empty, and revoke the token for that reason.
	must(t, os.WriteFile(tokens.Path+".new", append(before, "ops mistyped metrics\n"...), 0o600))
	must(t, os.Rename(tokens.Path+".new", tokens.Path))
	for range 2 {
		if resp := <-ended; !strings.Contains(resp.Body, "does not know the token") {
			t.Errorf("it ended with %d %q", resp.Status, resp.Body)
		}
	}
	expectStatus(t, "a token that is gone", leaked, "/db/k", 401)

	r := tokens.RunAs(t, "admin", n, "status")
	if want := "peer1 cannot use line 2 of " + tokens.Path; r.Exit == harness.ExitOK || !strings.Contains(r.Stdout, "degraded") || !strings.Contains(r.Stdout, want) {
		t.Errorf("dht status: got exit status %d and %q, want %q", r.Exit, r.Stdout, want)
	}

	metrics := expectStatus(t, "the others", n.Client, "/metrics", 200)
	for _, want := range []string{`dht_file_unusable{file="tokens"} 1`, fmt.Sprintf(`dht_file_fault_line{file="tokens",path=%q} 2`, tokens.Path)} {
		if !strings.Contains(metrics, want) {
			t.Errorf("no %q among the metrics", want)
		}
	}
}
