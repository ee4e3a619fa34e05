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

// crossSitePage tries every way in which a page can load a resource from another site, and shows which ones worked.
const crossSitePage = `<!DOCTYPE html><body><p id=got>trying</p><script>
const node = "http://NODE", got = []
const ended = element => new Promise(done => { element.onload = element.onerror = event => done(event.type === "load") })
const add = (tag, attributes) => {
	const element = Object.assign(document.createElement(tag), attributes)
	const loaded = ended(element)
	document.body.append(element)
	return loaded.then(ok => [element, ok])
}
const tell = (way, has) => { if (has) got.push(way) }
const ways = {
	script: async path => { await add("script", {src: path}); tell("script " + path, window.stolen); delete window.stolen },
	style: async path => {
		const [link] = await add("link", {rel: "stylesheet", href: path})
		tell("style " + path, getComputedStyle(document.body).getPropertyValue("--stolen")); link.remove()
	},
	image: async path => { const [img, ok] = await add("img", {src: path}); tell("image " + path, ok || img.naturalWidth) },
	object: async path => {
		const object = Object.assign(document.createElement("object"), {data: path, type: "image/svg+xml"})
		const loaded = ended(object)
		document.body.append(object)
		await loaded
		tell("object " + path, object.offsetWidth === 77)
	},
	frame: async path => {
		const [frame] = await add("iframe", {src: path})
		tell("frame " + path, frame.contentWindow.length)
	},
	fetch: async path => { try { tell("fetch " + path, (await (await fetch(path)).text()).length + 1) } catch {} },
	blind: async path => { try { await fetch(path, {mode: "no-cors"}); tell("blind fetch " + path, true) } catch {} },
	feed: path => new Promise(done => {
		const feed = new EventSource(path)
		feed.onopen = feed.onmessage = () => { tell("feed " + path, true); feed.close(); done() }
		feed.onerror = () => { feed.close(); done() }
	}),
	socket: path => new Promise(done => {
		const socket = new WebSocket(path.replace("http", "ws"))
		socket.onopen = () => { tell("socket " + path, true); done() }
		socket.onerror = done
	}),
	write: async path => { try { await fetch(path, {method: "POST", mode: "no-cors", body: "stolen"}) } catch {} },
}
const paths = ["/db/script", "/db/style", "/db/image", "/db/page", "/db?prefix=", "/db?values", "/db", "/db?watch", "/dht/peers",
	"/dht/status", "/dht/ring", "/metrics", "/readyz", "/ui", "/dht/leave", "/dht/peer"]
;(async () => {
	for (const way in ways) {
		for (const path of paths) {
			if (path === "/db?watch" && way !== "feed") { continue } // it does not end
			document.title = way + " " + path
			await Promise.race([ways[way](node + path), new Promise(late => setTimeout(late, 1000))])
		}
	}
	document.getElementById("got").innerText = "got: " + (got.join(", ") || "nothing")
})()
</script>`

// Pages from other sites must not be able to read values, even from a node that requires no token.
func TestCrossSitePagesCannotReadValues(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	pairs := make(harness.Pairs)
	for _, value := range [][3]string{
		{"script", "text/javascript", "window.stolen = 1"},
		{"style", "text/css", "body { --stolen: 1 }"},
		{"image", "image/svg+xml", `<svg xmlns="http://www.w3.org/2000/svg" width="77" height="77"></svg>`},
		{"page", "text/html", "<iframe></iframe><iframe></iframe>"},
	} {
		_, err := n.Do("PUT", "/db/"+value[0], []byte(value[2]), "Content-Type", value[1])
		must(t, err)
		pairs[value[0]] = value[2]
	}
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, strings.ReplaceAll(crossSitePage, "NODE", n.Address()))
	}))
	t.Cleanup(other.Close)
	p := chromium.OpenBrowser(t)
	p.Navigate(other.URL)
	p.Await("#got", "got: nothing")
	harness.Verify(t, pairs, n)
}

// TestBrowserHostFlagAllowsOnlyThatHost tests only the flag. Package httpapi tests the rules for browsers.
func TestBrowserHostFlagAllowsOnlyThatHost(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--browser-host", "node.example")
	for host, want := range map[string]int{"node.example:9876": 200, "evil.example:9876": 403} {
		resp, err := n.Raw("GET /db/k HTTP/1.1\r\nHost: "+host+"\r\nUser-Agent: Mozilla/5.0\r\nAccept-Language: en\r\n\r\n", false)
		if err != nil || resp.Status != want {
			t.Errorf("a browser requests %s: got %d %q, %v, want %d", host, resp.Status, resp.Body, err, want)
		}
	}
}
