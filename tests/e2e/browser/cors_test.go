//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// corsPage uses keys from another origin. TOKEN is replaced by a header.
const corsPage = `<!DOCTYPE html><body><p id=told>trying</p><script type=module>
const node = "http://NODE", headers = {TOKEN}
const told = []
const ask = (path, request = {}) => fetch(node + path, {...request, headers: {...headers, ...request.headers}})
const must = (what, is) => told.push(is ? what : "not " + what)
try {
	const written = await ask("/db/a%20b", {method: "PUT", body: "red", headers: {"DHT-TTL": "1h", "If-None-Match": "*"}})
	const tag = written.headers.get("ETag")
	must("written", written.ok && tag)
	const read = await ask("/db/a%20b")
	must("read", await read.text() === "red" && read.headers.get("ETag") === tag && read.headers.get("DHT-TTL"))
	const refused = await ask("/db/a%20b", {method: "DELETE", headers: {"If-Match": '"1"'}})
	must("refused with a reason", refused.status === 412 && (await refused.text()).includes("nothing was changed"))
	const list = await ask("/db?prefix=&limit=1", {headers: {Accept: "application/json"}})
	must("listed", (await list.json()).keys.length === 1 && list.headers.get("Link"))
	const feed = (await ask("/db?watch&prefix=a")).body.getReader()
	must("followed", new TextDecoder().decode((await feed.read()).value).includes('"key":"a b"'))
	feed.cancel()
	await import(node + "/client/dht.js")
	must("given a client", true)
	must("deleted", (await ask("/db/a%20b", {method: "DELETE"})).ok)
} catch (error) { told.push("broken: " + error) }
for (const path of ["/dht/peers", "/dht/ring", "/dht/status", "/metrics", "/readyz"]) {
	await ask(path).then(() => told.push("has read " + path), () => {})
}
document.getElementById("told").innerText = told.join(", ") + "."
</script>`

// startOtherSite serves one page and returns its origin. NODE in the page is replaced by the result of node.
func startOtherSite(t *testing.T, page string, node func() string) string {
	t.Helper()
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, strings.ReplaceAll(page, "NODE", node()))
	}))
	t.Cleanup(site.Close)
	return site.URL
}

// TestCORSAdmitsOnlyAllowedOrigins opens the same page from an allowed origin and from another one.
func TestCORSAdmitsOnlyAllowedOrigins(t *testing.T) {
	t.Parallel()
	const all = "written, read, refused with a reason, listed, followed, given a client, deleted."
	for _, withTokens := range []bool{false, true} {
		t.Run(fmt.Sprint("tokens=", withTokens), func(t *testing.T) {
			t.Parallel()
			spec, token := harness.Spec{Name: "peer1"}, ""
			if withTokens {
				tokens := harness.NewTokenFile(t)
				spec.Token, spec.Args = tokens.ByName["admin"], []string{"--tokens", tokens.Path}
				token = `Authorization: "Bearer ` + spec.Token + `"`
			}
			var n *harness.Node
			page, address := strings.ReplaceAll(corsPage, "TOKEN", token), func() string { return n.Address() }
			allowed, foreign := startOtherSite(t, page, address), startOtherSite(t, page, address)
			spec.Args = append(spec.Args, "--allow-origin", allowed)
			n = harness.StartSpec(t, spec)
			must(t, n.Put("other", "v"))
			p := chromium.OpenBrowser(t)
			p.Navigate(allowed)
			p.Await("#told", all)
			p.Navigate(foreign)
			p.Await("#told", "broken: TypeError: Failed to fetch.")
			harness.Verify(t, harness.Pairs{"other": "v"}, n)
		})
	}
}
