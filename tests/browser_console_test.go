package tests

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"pipelinedht/tests/harness"
)

// peerRows is a JavaScript expression for the rows of the nodes' table: each name, and whether it is a link or down.
const peerRows = `Array.from(byID("peers").rows, row =>
	row.querySelector("a").innerText + (row.querySelector("[href]") ? ":link" : "") + (row.matches(".down") ? ":down" : "")).join(" ")`

// awaitDownNodeStandsOut checks the ring while one of three nodes is down.
func awaitDownNodeStandsOut(p *page) {
	p.t.Helper()
	p.awaitTrue(`document.querySelectorAll("#ring .cross").length === 1 && document.querySelectorAll("#ring .short").length === 2`)

	// Its squares have the most vivid colour, in both themes.
	p.run(`chroma = squares => {
		const channels = getComputedStyle(squares).fill.match(/\d+/g)
		return Math.max(...channels) - Math.min(...channels)
	}`)
	for _, scheme := range []string{"dark", "light"} {
		p.run(fmt.Sprintf("document.documentElement.style.colorScheme = %q", scheme))
		p.awaitTrue(`Array.from(document.querySelectorAll("#ring > path:not(.away, .short, .shade, [d=''])"))
			.every(squares => chroma(squares) < chroma(document.querySelector("#ring path.away")))`)
	}

	// It reports no data, but a comparison by data does not make it pale.
	p.run(`byID("shade").value = "data"; byID("shade").dispatchEvent(new Event("change"))`)
	p.awaitTrue(`document.querySelectorAll(".shade")[2].style.opacity === "0"`)
}

// TestLongConsoleReportsNodeDown kills nodes while the page is open, at last the one that served the page.
func TestLongConsoleReportsNodeDown(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3)
	harness.AwaitSettled(t, nodes)
	p := openPage(t, "http://"+nodes[0].Address())
	p.await("#verdict", "Healthy: all keys can be read and written, and have 3 replicas on disk")
	p.await("#middle", "1,024 partitions")
	p.awaitTrue(peerRows + ` === "peer1:link peer2:link peer3:link" && !document.querySelector("#ring :is(.down, .short)")`)
	p.await("#peers tr:last-child .address", nodes[2].Address())
	p.awaitTrue(`/^34[12]$/.test(document.querySelector("#peers .primaries").innerText)`)
	p.awaitTrue(`/^\d+ (s|min)$/.test(document.querySelector("#peers .uptime").innerText)`)
	p.awaitTrue(`document.querySelector("#peers .version").innerText === status.nodes[0].version`)

	nodes[2].Kill()
	p.await("#verdict", "Degraded: all keys can be read and written, but")
	p.await("#more-health", "peer3 has been down for")
	p.await("#peers tr:first-child", "down since")
	p.await("#legend", "1,024 on nodes that are down")
	p.await("#legend", "1,024 under-replicated partitions")
	p.awaitTrue(peerRows + ` === "peer3:down peer1:link peer2:link"`)
	awaitDownNodeStandsOut(p)
	nodes[1].Kill()
	p.await("#more-health", "without a quorum there is no failover")
	p.await("#legend", "2,048 on nodes that are down")
	p.click("#to-keys") // where the text above is not repeated
	p.await("#listed", "nothing took effect: see above")
	p.click("nav a")
	nodes[1].Restart()
	nodes[2].Restart()
	p.await("#verdict", "Healthy")

	// A response whose body times out counts as no response.
	p.do(chromedp.Evaluate[chromedp.Void](`json = Response.prototype.json
		Response.prototype.json = async () => { throw new DOMException("signal timed out", "TimeoutError") }`))
	p.await("#verdict", "No answer from peer1")
	p.do(chromedp.Evaluate[chromedp.Void]("Response.prototype.json = json"))
	p.await("#verdict", "Healthy")

	nodes[0].Kill()
	p.await("#verdict", "No answer from peer1")
	p.await("#more-health", "http://"+nodes[1].Address()+"/ui")
	p.awaitTrue(peerRows + `.startsWith("peer1:down peer2:link")`)
	nodes[0].Restart()
	p.await("#verdict", "Healthy")
}

// startConsoleProxy returns the URL of a proxy that serves the node under /store/. Like Apache, it rejects %2F in
// paths and rewrites ETags.
func startConsoleProxy(t *testing.T, n *harness.Node) string {
	t.Helper()
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: n.Address()})
			r.Out.Host = r.In.Host
		},
		ModifyResponse: func(resp *http.Response) error {
			if tag := resp.Header.Get("ETag"); tag != "" {
				resp.Header.Set("ETag", "W/"+strings.TrimSuffix(tag, `"`)+`-gzip"`)
			}
			return nil
		},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.EscapedPath(), "%2F") {
			http.NotFound(w, r)
			return
		}
		http.StripPrefix("/store", proxy).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL + "/store/"
}

// TestLongConsoleEditsKeysAndDetectsConflicts uses the console through a proxy while another client writes.
func TestLongConsoleEditsKeysAndDetectsConflicts(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	const markup = "<img src=x onerror=alert(1)>"
	pairs := harness.Pairs{"users/1": "Ada", "users/2": "Bob", markup: markup, "z\x00\xff": "no text"}
	for i := range 300 {
		pairs[fmt.Sprintf("many/%03d", i)] = "v"
	}
	harness.Load(t, pairs, n)
	expect := func(value string) {
		t.Helper()
		pairs["users/1"] = value
		harness.Verify(t, pairs, n)
	}
	p := openPage(t, startConsoleProxy(t, n)+"#keys/many%2F")
	p.await("#listed", "Showing 200 of 300 names")
	p.click("#more")
	p.await("#list tr:last-child a", "299")
	p.click("#list .up")
	p.await("#list", markup)
	p.await("#list", "z%00%FF")
	p.click("#list tr:nth-child(2) a")
	p.awaitTrue(listRows + ` === "Uptoallkeys 1 2"`)
	p.click("#list tr:nth-child(2) a")
	p.await("#text", "Ada")
	p.await("#key:focus", "users/1")
	stored, err := n.Do("GET", "/db/users/1", nil)
	must(t, err)
	p.await("#facts", "ETag (version)\n"+stored.Header.Get("ETag")) // without the proxy's additions

	p.click("#change")
	p.fill("[name=text]", "Ada Lovelace")
	p.click("[name=save]")
	p.await("#text", "Ada Lovelace")
	expect("Ada Lovelace")

	p.click("#change")
	p.do(chromedp.Evaluate[chromedp.Void]("editor.text.value = 'half of \\ud83d'"))
	p.click("[name=save]")
	p.await("#told", "not valid Unicode")
	expect("Ada Lovelace")
	p.fill("[name=text]", "mine")
	must(t, n.Put("users/1", "theirs"))
	p.click("[name=save]")
	p.await("#told", "Your change was not made")
	p.await("#text", "theirs")
	expect("theirs")
	p.click("[name=replace]")
	p.await("#text", "mine")
	expect("mine")

	p.click("#new")
	p.fill("#editor [name=key]", "users/3")
	p.fill("[name=text]", "Eve")
	p.fill("[name=ttl]", "1h")
	p.click("[name=save]")
	p.await("#facts", "expires in")
	p.awaitTrue(listRows + ` === "Uptoallkeys 1 2 3"`)
	p.await("#list tr:last-child .expires", "minutes")

	// The time that is left counts down, although nothing is written.
	p.run(`{ const now = Date.now, start = now(); Date.now = () => start + (now() - start) * 3600 }`) // an hour per second
	p.await("#facts", "second")
	p.await("#list tr:last-child .expires", "second")
	p.do(chromedp.Evaluate[chromedp.Void]("confirm = () => true"))
	p.click("#delete")
	p.await("#told", "This key has no value")
	expect("mine")
}

// TestLongConsolePromptsForToken also checks that the console names each missing permission.
func TestLongConsolePromptsForToken(t *testing.T) {
	t.Parallel()
	tokens := newTokenFile(t)
	tokens.add(t, "web", "read:web/")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.byName["admin"], Args: []string{"--tokens", tokens.path}})
	must(t, n.Put("web/colour", "red"))
	p := openPage(t, "http://"+n.Address()+"/ui")
	p.await("#ask-token", "This node requires a token")
	p.run(`byID("ring").dispatchEvent(new PointerEvent("pointerleave", {pointerType: "mouse"}))`) // there is no ring yet
	p.fill("[name=token]", "wrong")
	p.click("#ask-token button")
	p.await("#ask-token", "This node does not know that token")
	p.fill("[name=token]", tokens.byName["web"])
	p.click("#ask-token button")
	p.await("#limits", "it needs metrics")
	p.await("#peers", n.Address())

	p.click("nav a:last-child")
	p.await("#listed", "it needs read:")
	p.click("#list .folder")
	p.click("#list .key")
	p.await("#text", "red")
	p.click("#change")
	p.fill("[name=text]", "blue")
	p.click("[name=save]")
	p.await("#told", "it needs write:web/colour")
	harness.Verify(t, harness.Pairs{"web/colour": "red"}, n)
}

// listRows is a JavaScript expression for the names in the key list, with a space between rows.
const listRows = `Array.from(list.querySelectorAll("a"), link => link.innerText.replace(/\s/g, "")).join(" ")`

// TestLongConsoleListsKeysAsTheyChange filters the list, and lets another client write meanwhile.
func TestLongConsoleListsKeysAsTheyChange(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	harness.Load(t, harness.Pairs{"usage": "1", "users/7": "Ada", "users/7/cart": "3", "users/7-b": "b", "users/8": "Bob", "zoo/1": "x"}, n)
	p := openPage(t, "http://"+n.Address()+"/ui#keys/")
	p.awaitTrue(listRows + ` === "users/ zoo/ usage"`)

	// The list is filtered while typing, and shows whole names.
	p.fill("[name=prefix]", "us")
	p.awaitTrue(listRows + ` === "Uptoallkeys users/ usage"`)
	p.click("#list .folder")
	p.awaitTrue(listRows + ` === "Uptoallkeys 7/ 7 7-b 8"`)
	p.fill("[name=prefix]", "users/7")
	p.awaitTrue(listRows + ` === "Uptousers/ 7/ 7 7-b"`)
	p.click("#list .key")
	p.await("#text", "Ada")

	// Rows that stay keep the focus.
	p.run("list.querySelector('tr:last-child a').focus()")
	must(t, n.Put("users/7-a", "new"))
	p.awaitTrue(listRows + ` === "Uptousers/ 7/ 7 7-a 7-b"`)
	p.awaitTrue(`document.activeElement.innerText.trim() === "7-b"`)
	must(t, n.Put("users/7", "Ada Lovelace"))
	p.await("#text", "Ada Lovelace")
	must(t, n.Delete("users/7/cart"))
	must(t, n.Delete("users/7"))
	p.await("#told", "This key has no value")
	p.awaitTrue(listRows + ` === "Uptousers/ 7-a 7-b"`)

	// The arrow keys move through the list, and Enter opens a folder.
	p.fill("[name=prefix]", "")
	p.awaitTrue(listRows + ` === "users/ zoo/ usage"`)
	p.do(chromedp.SendKeys(chromedp.CSS("[name=prefix]"), kb.ArrowDown+kb.Enter))
	p.awaitTrue(listRows + ` === "Uptoallkeys 7-a 7-b 8"`)
	p.awaitTrue(`list.contains(document.activeElement)`)

	// Without folders, each row has the whole key.
	p.run(`browse.delimiter.value = ""; browse.delimiter.dispatchEvent(new Event("input", {bubbles: true}))`)
	p.awaitTrue(listRows + ` === "Uptoallkeys users/7-a users/7-b users/8"`)
	p.run(`browse.delimiter.value = "/"; browse.delimiter.dispatchEvent(new Event("input", {bubbles: true}))`)
	p.awaitTrue(listRows + ` === "Uptoallkeys 7-a 7-b 8"`)
}

func TestLongConsoleEditsJSON(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	must(t, n.Put("ada", `{"name":"Ada","id":12345678901234567890}`))
	p := openPage(t, "http://"+n.Address()+"/ui#keys//ada")
	const shown = "{\n  \"name\": \"Ada\",\n  \"id\": 12345678901234567890\n}"
	p.await("#text", shown)
	p.click("#change")
	p.awaitTrue(fmt.Sprintf("editor.text.value === %q", shown))

	p.stubConfirm(false)
	p.fill("[name=text]", `{"name": "Eve",}`)
	p.click("[name=save]")
	p.awaitTrue(`asked.startsWith("This is not valid JSON")`)
	harness.Verify(t, harness.Pairs{"ada": `{"name":"Ada","id":12345678901234567890}`}, n)

	// Unsaved text survives a switch to the nodes view. Escape prompts before discarding it.
	p.stubConfirm(false)
	p.click("nav a:first-child")
	p.await("#middle", "partitions")
	p.click("nav a:last-child")
	p.awaitTrue(`asked === "" && editor.text.value.includes("Eve")`)
	p.awaitTrue(`!dispatchEvent(new Event("beforeunload", {cancelable: true}))`)
	p.do(chromedp.SendKeys(chromedp.CSS("[name=text]"), kb.Escape))
	p.awaitTrue(`asked.startsWith("Discard your unsaved") && !editor.hidden`)

	p.run(`editor.text.value = '{\n  "name": "Eve",\n  "id": 12345678901234567890\n}'; editor.text.focus()`)
	p.run(`editor.text.dispatchEvent(new KeyboardEvent("keydown", {key: "Enter", ctrlKey: true, bubbles: true}))`)
	p.await("#text", "Eve")
	harness.Verify(t, harness.Pairs{"ada": `{"name":"Eve","id":12345678901234567890}`}, n)
}

// TestLongConsoleDeletesFolder also copies a key as a curl command.
func TestLongConsoleDeletesFolder(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "64")
	pairs := harness.Pairs{"old's/7": "kept", "older": "kept"}
	for i := range 6000 {
		pairs[fmt.Sprintf("old/%d/%d", i%7, i)] = "v"
	}
	harness.Load(t, pairs, n)
	p := openPage(t, "http://"+n.Address()+"/ui#keys/old%2F")
	p.awaitTrue(`/^about [56],\d00 keys$/.test(byID("total").textContent)`)
	p.stubConfirm(false)
	p.click("#delete-all")
	p.awaitTrue(`asked.startsWith("Delete 6,000 keys that begin with old/?")`)
	harness.Verify(t, pairs, n)
	p.stubConfirm(true)
	p.click("#delete-all")
	p.awaitTrue(listRows + ` === "old's/ older"`)
	harness.Verify(t, harness.Pairs{"old's/7": "kept", "older": "kept"}, n)

	p.click("#list .folder")
	p.awaitTrue(listRows + ` === "Uptoallkeys 7"`)
	p.click("#list .key")
	p.run("DataTransfer.prototype.setData = (type, text) => { copied = text }")
	p.click("#copy")
	p.await("#copied", "Copied")
	p.awaitTrue(fmt.Sprintf("copied === %q", "curl 'http://"+n.Address()+"/db/old%27s/7'"))
}

// TestLongConsoleShowsImages shows an image that has no media type, and uploads a file under its own name.
func TestLongConsoleShowsImages(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	var picture bytes.Buffer
	must(t, png.Encode(&picture, image.NewGray(image.Rect(0, 0, 30, 20))))
	must(t, n.Put("pictures/untyped", picture.String()))
	p := openPage(t, "http://"+n.Address()+"/ui#keys/pictures%2F/pictures%2Funtyped")
	p.awaitTrue("byID('picture').naturalWidth === 30")

	p.click("#new")
	p.run(fmt.Sprintf(`{
		const files = new DataTransfer()
		files.items.add(new File([Uint8Array.from(atob(%q), byte => byte.charCodeAt(0))], "logo.png", {type: "image/png"}))
		editor.file.files = files.files
		editor.file.dispatchEvent(new Event("change"))
	}`, base64.StdEncoding.EncodeToString(picture.Bytes())))
	p.click("[name=save]")
	p.await("#key", "pictures/logo.png")
	p.await("#facts", "image/png")
	p.awaitTrue("byID('picture').naturalWidth === 30")
	harness.Verify(t, harness.Pairs{"pictures/untyped": picture.String(), "pictures/logo.png": picture.String()}, n)
}

// TestLongConsoleShowsNodesAndRing checks the layout on narrow and wide screens, before and after quorum loss.
func TestLongConsoleShowsNodesAndRing(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 4)
	harness.AwaitSettled(t, nodes)
	harness.Load(t, harness.Pairs{"users/7": "Ada", "users/8": "Bob", "zoo": "x"}, nodes[0])
	p := openPage(t, "http://"+nodes[0].Address()+"/ui")
	p.await("#peers", "peer4")
	awaitFit := func() {
		t.Helper()
		for _, width := range []int64{1920, 1280, 1255, 1024, 730, 390} {
			p.do(chromedp.EmulateViewport(width, 900))
			p.awaitTrue(fmt.Sprintf(`innerWidth === %d && document.documentElement.scrollWidth <= innerWidth`, width))
			p.awaitTrue(`Array.from(document.querySelectorAll("#peers :is(a, small)")).every(name => name.getClientRects().length <= 1)`)
			p.awaitTrue(`Array.from(document.querySelectorAll("#peers td")).every(cell => cell.scrollWidth <= cell.clientWidth + 1)`)
		}
	}
	awaitFit()
	p.awaitTrue(`byID("peers").getBoundingClientRect().bottom + scrollY <= 667`) // the first screen of a small phone

	// A chart has a gap for a missing value. Its axes end at round numbers.
	p.run(`chart = element("div"); drawChart(chart, [{at: 0, value: 30}, {at: 30, value: null}, {at: 60, value: 340}, {at: 90, value: 100}], String, 10)`)
	p.awaitTrue(`Array.from(chart.querySelectorAll("span"), tick => tick.textContent).join() === "400,200,0,−2 min,−1 min,now"`)
	p.awaitTrue(`chart.querySelector(".line").getAttribute("d") === "M25.00 92.50h0M75.00 15.00h0L100.00 75.00"`)
	p.await("#plots figure:last-child .y-axis", "s\n0")
	p.await("#plots figure:last-child .x-axis", "now")

	// In a large cluster two responses may carry the same counters for a node. Its load must not drop to zero.
	p.awaitTrue(`[[0, 0], [6, 600], [6, 600], [12, 900]].map(([second, requests]) => countLoad({latencies: [1], nodes: [{
		id: "x", started: "once", at: new Date(1000 * second).toISOString(), requests: {read: {requests, failed: 0, buckets: [requests, 0]}},
	}]}).get("x")?.rate).join() === ",100,100,50"`)

	// The pointer is on the right side of the ring, where the second of four nodes begins.
	p.run(`{
		const box = byID("ring").getBoundingClientRect(), clientX = box.left + .8 * box.width, clientY = box.top + .55 * box.height
		byID("ring").dispatchEvent(new PointerEvent("pointermove", {clientX, clientY}))
	}`)
	p.await("#pointed", "peer2 ·")
	p.run(`byID("shade").value = "data"; byID("shade").dispatchEvent(new Event("change"))`)
	p.awaitTrue(`Array.from(document.querySelectorAll(".shade")).some(part => part.style.opacity > 0)`)

	p.fill("#find input", "users/9")
	p.click("#find button")
	p.await("#found", "The key has no value yet")
	p.fill("#find input", "users/7")
	p.click("#find button")
	p.click("#found a")
	p.await("#text", "Ada")
	p.awaitTrue(`byID("total").textContent === "2 keys"`)

	for _, n := range nodes[1:] {
		n.Kill()
	}
	p.await("#verdict", "Failing: no key can be read or written")
	p.await("#more-health", "3 of 4 nodes are down")
	p.await("#more-health", "recover what is left")
	p.click("nav a:first-child")
	p.await("#peers tr:nth-child(3)", "down since")
	awaitFit()
}

func TestLongConsoleShowsHotKeysClientsAndEvents(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)
	harness.AwaitSettled(t, nodes)
	for range 30 {
		must(t, nodes[0].Put("users/7", "Ada"))
	}
	p := openPage(t, "http://"+nodes[0].Address()+"/ui")
	p.await("#verdict", "and have 2 replicas in memory")
	p.await("#more-health", "--data-dir")
	p.await("#hot-keys", "users/7")
	p.await("#clients", "127.0.0.1")
	p.await("#events", "peer2 has joined")
	must(t, nodes[1].Leave())
	p.await("#events", "peer2 has left")
	p.await("#events", "asked by 127.0.0.1")

	// The list is refreshed every two seconds, and keeps the focus.
	p.run(`document.querySelector("#hot-keys a").focus()`)
	must(t, nodes[0].Put("users/7", "Ada Lovelace"))
	p.awaitTrue(`document.activeElement.innerText === "users/7"`)
	p.do(chromedp.KeyEvent(kb.Enter))
	p.await("#text", "Ada Lovelace")
}
