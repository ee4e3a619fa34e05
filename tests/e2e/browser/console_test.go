//go:build e2e

package browser_test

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
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// peerRows is a JavaScript expression for the rows of the nodes' table: each name, and whether it is a link or down.
const peerRows = `Array.from(byID("peers").rows, row =>
	row.querySelector("a").innerText + (row.querySelector("[href]") ? ":link" : "") + (row.matches(".down") ? ":down" : "")).join(" ")`

// awaitDownNodeStandsOut checks the ring while one of three nodes is down.
func awaitDownNodeStandsOut(t *testing.T, p *chromium.Page) {
	t.Helper()
	p.AwaitTrue(`document.querySelectorAll("#ring .cross").length === 1 && document.querySelectorAll("#ring .short").length === 2`)

	// Its squares have the most vivid colour, in both themes.
	p.Run(`chroma = squares => {
		const channels = getComputedStyle(squares).fill.match(/\d+/g)
		return Math.max(...channels) - Math.min(...channels)
	}`)
	for _, scheme := range []string{"dark", "light"} {
		p.Run(fmt.Sprintf("document.documentElement.style.colorScheme = %q", scheme))
		p.AwaitTrue(`Array.from(document.querySelectorAll("#ring > path:not(.away, .short, .shade, [d=''])"))
			.every(squares => chroma(squares) < chroma(document.querySelector("#ring path.away")))`)
	}

	// It reports no data, but a comparison by data does not make it pale.
	p.Run(`byID("shade").value = "data"; byID("shade").dispatchEvent(new Event("change"))`)
	p.AwaitTrue(`document.querySelectorAll(".shade")[2].style.opacity === "0"`)
}

// TestConsoleReportsNodeDown kills nodes while the page is open, ending with the node that served the page.
func TestConsoleReportsNodeDown(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3)
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, "http://"+nodes[0].Address())
	p.Await("#verdict", "Healthy: all keys can be read and written, and have 3 replicas on disk")
	p.Await("#middle", "1,024 partitions")
	p.AwaitTrue(peerRows + ` === "peer1:link peer2:link peer3:link" && !document.querySelector("#ring :is(.down, .short)")`)
	p.Await("#peers tr:last-child .address", nodes[2].Address())
	p.AwaitTrue(`/^34[12]$/.test(document.querySelector("#peers .primaries").innerText)`)
	p.AwaitTrue(`/^\d+ (s|min)$/.test(document.querySelector("#peers .uptime").innerText)`)
	p.AwaitTrue(`document.querySelector("#peers .version").innerText === status.nodes[0].version`)

	nodes[2].Kill()
	p.Await("#verdict", "Degraded: all keys can be read and written, but")
	p.Await("#more-health", "peer3 has been down for")
	p.Await("#peers tr:first-child", "down since")
	p.Await("#legend", "1,024 on nodes that are down")
	p.Await("#legend", "1,024 under-replicated partitions")
	p.AwaitTrue(peerRows + ` === "peer3:down peer1:link peer2:link"`)
	awaitDownNodeStandsOut(t, p)
	nodes[1].Kill()
	p.Await("#more-health", "without a quorum there is no failover")
	p.AwaitTrue(`byID("more-health").textContent.includes("may itself be cut off") && !/peer. (is|has been) down/.test(byID("health").textContent)`)
	p.Await("#legend", "2,048 on nodes that peer1 cannot reach")
	p.Click("#to-keys") // where the text above is not repeated
	p.Await("#listed", "nothing took effect: see above")
	p.Click("nav a")
	nodes[1].Restart()
	nodes[2].Restart()
	p.Await("#verdict", "Healthy")

	// A response whose body times out counts as no response.
	p.Do(chromedp.Evaluate[chromedp.Void](`json = Response.prototype.json
		Response.prototype.json = async () => { throw new DOMException("signal timed out", "TimeoutError") }`))
	p.Await("#verdict", "No answer from peer1")
	p.Do(chromedp.Evaluate[chromedp.Void]("Response.prototype.json = json"))
	p.Await("#verdict", "Healthy")

	nodes[0].Kill()
	p.Await("#verdict", "No answer from peer1")
	p.Await("#more-health", "http://"+nodes[1].Address()+"/ui")
	p.AwaitTrue(peerRows + `.startsWith("peer1:down peer2:link")`)
	nodes[0].Restart()
	p.Await("#verdict", "Healthy")
}

// The cluster reports no slow node if all nodes stall. To keep the CPU load low, this test does not run in parallel,
// and starts the browser only after the node has detected its pauses.
func TestConsoleReportsSlowNode(t *testing.T) {
	nodes := harness.ClusterOf(t, 3, harness.Spec{Args: []string{"--partitions", "16"}})
	harness.AwaitSettled(t, nodes)
	sick := nodes[2]
	var freezer sync.WaitGroup
	t.Cleanup(freezer.Wait)
	freezer.Go(func() {
		for t.Context().Err() == nil && sick.Freeze() == nil {
			time.Sleep(600 * time.Millisecond)
			_ = sick.Thaw() // a node that has exited fails the waits below
			time.Sleep(400 * time.Millisecond)
		}
	})

	harness.Await(t, 2*time.Minute, "the node reports its pauses", func() error {
		if raised, err := sick.Metric(`dht_slow{why="pauses"}`); raised != 1 {
			return fmt.Errorf("got %v, %v", raised, err)
		}
		return nil
	})

	p := chromium.OpenPage(t, "http://"+nodes[0].Address())
	p.Await("#peers", "up, sick (pauses)")
	p.Await("body", "peer3 pauses repeatedly")
	p.Await("body", "look at its CPU limit")
}

func TestConsoleReportsOverdueBackups(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1")
	record := func(age time.Duration) {
		_, err := n.Do("PUT", "/dht/last-backup?every=1m&at="+time.Now().Add(-age).UTC().Format(time.RFC3339), nil)
		harness.Must(t, err)
	}
	record(3 * time.Hour)
	p := chromium.OpenPage(t, "http://"+n.Address())
	p.Await("#health.overdue", "the last restore point is 3 hours old")
	record(0)
	p.Await("#health:not(.overdue)", "last restore point is")
}

// A proxy adds a fake replica difference to the status. The runbook tests cover real differences.
func TestConsoleShowsReplicaDifferencesInHealthBanner(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	const addition = `{"differences":[{"node":"<b>"}],"notes":["<b> differs from peer1; search the log","another risk"],`
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/dht/overview" {
			proxy.ServeHTTP(w, r)
		} else if resp, err := n.Do("GET", "/dht/overview", nil, "Accept", "application/json"); err == nil {
			fmt.Fprint(w, strings.Replace(resp.Body, `"status":{`, `"status":`+addition, 1))
		}
	}))
	t.Cleanup(server.Close)

	p := chromium.OpenPage(t, server.URL)
	p.Await("#health.differs", "differs from peer1")
	p.AwaitTrue(`byID("more-health").textContent.includes("<b> differs") && byID("notes").textContent === "another risk"`)
}

func TestConsoleShowsSettingsThatDiffer(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	harness.Must(t, harness.Start(t, "peer2", "--max-value", "1MiB").Join(n.Contact()))

	p := chromium.OpenPage(t, "http://"+n.Address())
	p.Await("#health.mismatch", "differ between nodes: max-value")
	p.Await("#notes", "differ in --max-value: peer1 versus peer2")
}

// startConsoleProxy returns the URL of a proxy that serves the node under /store/. Like Apache, it rejects %2F in
// paths and rewrites ETags. It also removes DHT-Length.
func startConsoleProxy(t *testing.T, n *harness.Node) string {
	t.Helper()
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: n.Address()})
			r.Out.Host = r.In.Host
		},
		ModifyResponse: func(resp *http.Response) error {
			resp.Header.Del("DHT-Length")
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

// TestConsoleEditsKeysAndDetectsConflicts uses the console through a proxy while another client writes.
func TestConsoleEditsKeysAndDetectsConflicts(t *testing.T) {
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

	p := chromium.OpenPage(t, startConsoleProxy(t, n)+"#keys/many%2F")
	p.Await("#listed", "Showing 200 of 300 names")
	p.Click("#more")
	p.Await("#list tr:last-child a", "299")
	p.Click("#list .up")
	p.Await("#list", markup)
	p.Await("#list", "z%00%FF")

	p.Click("#list tr:nth-child(2) a")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 1 2"`)
	p.Click("#list tr:nth-child(2) a")
	p.Await("#text", "Ada")
	p.Await("#key:focus", "users/1")
	stored, err := n.Do("GET", "/db/users/1", nil)
	must(t, err)
	p.Await("#facts", "ETag (version)\n"+stored.Header.Get("ETag")) // without the proxy's additions

	p.Click("#change")
	p.Fill("[name=text]", "Ada Lovelace")
	p.Click("[name=save]")
	p.Await("#text", "Ada Lovelace")
	expect("Ada Lovelace")

	p.Click("#change")
	p.Do(chromedp.Evaluate[chromedp.Void]("editor.text.value = 'half of \\ud83d'"))
	p.Click("[name=save]")
	p.Await("#told", "not valid Unicode")
	expect("Ada Lovelace")

	p.Fill("[name=text]", "mine")
	must(t, n.Put("users/1", "theirs"))
	p.Click("[name=save]")
	p.Await("#told", "Your change was not made")
	p.Await("#text", "theirs")
	expect("theirs")
	p.Click("[name=replace]")
	p.Await("#text", "mine")
	expect("mine")

	p.Click("#new")
	p.Fill("#editor [name=key]", "users/3")
	p.Fill("[name=text]", "Eve")
	p.Fill("[name=ttl]", "1h")
	p.Click("[name=save]")
	p.Await("#facts", "expires in")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 1 2 3"`)
	p.Await("#list tr:last-child .expires", "minutes")

	// The time that is left counts down, although nothing is written.
	p.Run(`{ const now = Date.now, start = now(); Date.now = () => start + (now() - start) * 3600 }`) // an hour per second
	p.Await("#facts", "second")
	p.Await("#list tr:last-child .expires", "second")

	p.Do(chromedp.Evaluate[chromedp.Void]("confirm = () => true"))
	p.Click("#delete")
	p.Await("#told", "This key has no value")
	expect("mine")
}

// TestConsolePromptsForToken also checks that the console names each missing permission.
func TestConsolePromptsForToken(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "web", "read:web/")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path}})
	must(t, n.Put("web/colour", "red"))
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui")
	p.Await("#ask-token", "This node requires a token")
	p.Run(`byID("ring").dispatchEvent(new PointerEvent("pointerleave", {pointerType: "mouse"}))`) // there is no ring yet
	p.Fill("[name=token]", "wrong")
	p.Click("#ask-token button")
	p.Await("#ask-token", "This node does not know that token")
	p.Fill("[name=token]", tokens.ByName["web"])
	p.Click("#ask-token button")
	p.Await("#limits", "it needs metrics")
	p.Await("#peers", n.Address())

	p.Click("nav a:last-child")
	p.AwaitTrue(`location.hash === "#keys/web%2F"`) // the only prefix that the token may read
	p.Click("#list .up")
	p.Await("#listed", "The token may read only these prefixes")
	p.AwaitTrue(`byID("show-sizes").hidden`)
	p.Click("#list .folder")
	p.Click("#list .key")
	p.Await("#text", "red")
	p.Click("#change")
	p.Fill("[name=text]", "blue")
	p.Click("[name=save]")
	p.Await("#told", "it needs write:web/colour")
	harness.Verify(t, harness.Pairs{"web/colour": "red"}, n)
}

// listRows is a JavaScript expression for the names in the key list, with a space between rows.
const listRows = `Array.from(list.querySelectorAll("a"), link => link.innerText.replace(/\s/g, "")).join(" ")`

// TestConsoleListsKeysAsTheyChange filters the list, and lets another client write meanwhile.
func TestConsoleListsKeysAsTheyChange(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	harness.Load(t, harness.Pairs{"usage": "1", "users/7": "Ada", "users/7/cart": "3", "users/7-b": "b", "users/8": "Bob", "zoo/1": "x"}, n)
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys/")
	p.AwaitTrue(listRows + ` === "users/ zoo/ usage"`)

	// The list is filtered while typing, and shows whole names.
	p.Fill("[name=prefix]", "us")
	p.AwaitTrue(listRows + ` === "Uptoallkeys users/ usage"`)
	p.Click("#list .folder")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 7/ 7 7-b 8"`)
	p.Fill("[name=prefix]", "users/7")
	p.AwaitTrue(listRows + ` === "Uptousers/ 7/ 7 7-b"`)
	p.Click("#list .key")
	p.Await("#text", "Ada")

	// Rows that stay keep the focus.
	p.Run("list.querySelector('tr:last-child a').focus()")
	must(t, n.Put("users/7-a", "new"))
	p.AwaitTrue(listRows + ` === "Uptousers/ 7/ 7 7-a 7-b"`)
	p.AwaitTrue(`document.activeElement.innerText.trim() === "7-b"`)
	must(t, n.Put("users/7", "Ada Lovelace"))
	p.Await("#text", "Ada Lovelace")
	must(t, n.Delete("users/7/cart"))
	must(t, n.Delete("users/7"))
	p.Await("#told", "This key has no value")
	p.AwaitTrue(listRows + ` === "Uptousers/ 7-a 7-b"`)

	// The arrow keys move through the list, and Enter opens a folder.
	p.Fill("[name=prefix]", "")
	p.AwaitTrue(listRows + ` === "users/ zoo/ usage"`)
	p.Do(chromedp.SendKeys(chromedp.CSS("[name=prefix]"), kb.ArrowDown+kb.Enter))
	p.AwaitTrue(listRows + ` === "Uptoallkeys 7-a 7-b 8"`)
	p.AwaitTrue(`list.contains(document.activeElement)`)

	// Without folders, each row has the whole key.
	p.Run(`browse.delimiter.value = ""; browse.delimiter.dispatchEvent(new Event("input", {bubbles: true}))`)
	p.AwaitTrue(listRows + ` === "Uptoallkeys users/7-a users/7-b users/8"`)
	p.Do(chromedp.Reload())
	p.AwaitTrue(listRows + ` === "Uptoallkeys users/7-a users/7-b users/8"`)
	p.Run(`browse.delimiter.value = "/"; browse.delimiter.dispatchEvent(new Event("input", {bubbles: true}))`)
	p.AwaitTrue(listRows + ` === "Uptoallkeys 7-a 7-b 8"`)
}

func TestConsoleEditsJSON(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	must(t, n.Put("ada", `{"name":"Ada","id":12345678901234567890}`))
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys//ada")
	const shown = "{\n  \"name\": \"Ada\",\n  \"id\": 12345678901234567890\n}"
	p.Await("#text", shown)
	p.Click("#change")
	p.AwaitTrue(fmt.Sprintf("editor.text.value === %q", shown))

	p.StubConfirm(false)
	p.Fill("[name=text]", `{"name": "Eve",}`)
	p.Click("[name=save]")
	p.AwaitTrue(`asked.startsWith("This is not valid JSON")`)
	harness.Verify(t, harness.Pairs{"ada": `{"name":"Ada","id":12345678901234567890}`}, n)

	// Unsaved text survives a switch to the nodes view. Escape prompts before discarding it.
	p.StubConfirm(false)
	p.Click("nav a:first-child")
	p.Await("#middle", "partitions")
	p.Click("nav a:last-child")
	p.AwaitTrue(`asked === "" && editor.text.value.includes("Eve")`)
	p.AwaitTrue(`!dispatchEvent(new Event("beforeunload", {cancelable: true}))`)
	p.Do(chromedp.SendKeys(chromedp.CSS("[name=text]"), kb.Escape))
	p.AwaitTrue(`asked.startsWith("Discard your unsaved") && !editor.hidden`)

	p.Run(`editor.text.value = '{\n  "name": "Eve",\n  "id": 12345678901234567890\n}'; editor.text.focus()`)
	p.Run(`editor.text.dispatchEvent(new KeyboardEvent("keydown", {key: "Enter", ctrlKey: true, bubbles: true}))`)
	p.Await("#text", "Eve")
	harness.Verify(t, harness.Pairs{"ada": `{"name":"Eve","id":12345678901234567890}`}, n)
}

// TestConsoleDeletesFolder also copies a key as a curl command.
func TestConsoleDeletesFolder(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "64")
	pairs := harness.Pairs{"old's/7": "kept", "older": "kept"}
	for i := range 6000 {
		pairs[fmt.Sprintf("old/%d/%d", i%7, i)] = "v"
	}
	harness.Load(t, pairs, n)
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys/old%2F")
	p.AwaitTrue(`/^about [56],\d00 keys$/.test(byID("total").textContent)`)
	p.StubConfirm(false)
	p.Click("#delete-all")
	p.AwaitTrue(`asked.startsWith("Delete all keys that begin with “old/”?") && asked.includes("6,000 keys")`)
	harness.Verify(t, pairs, n)
	p.StubConfirm(true)
	p.Click("#delete-all")
	p.AwaitTrue(listRows + ` === "old's/ older"`)
	harness.Verify(t, harness.Pairs{"old's/7": "kept", "older": "kept"}, n)

	p.Click("#list .folder")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 7"`)
	p.Click("#list .key")
	p.Run("DataTransfer.prototype.setData = (type, text) => { copied = text }")
	p.Click("#copy")
	p.Await("#copied", "Copied")
	p.AwaitTrue(fmt.Sprintf("copied === %q", "curl 'http://"+n.Address()+"/db/old%27s/7'"))
}

// TestConsoleShowsImages shows an image that has no media type, and uploads a file under its own name.
func TestConsoleShowsImages(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	var picture bytes.Buffer
	must(t, png.Encode(&picture, image.NewGray(image.Rect(0, 0, 30, 20))))
	must(t, n.Put("pictures/untyped", picture.String()))
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys/pictures%2F/pictures%2Funtyped")
	p.AwaitTrue("byID('picture').naturalWidth === 30")

	p.Click("#new")
	p.AwaitTrue("!editor.hidden") // unlike a user, a script can choose a file before the editor opens
	p.Run(fmt.Sprintf(`{
		const files = new DataTransfer()
		files.items.add(new File([Uint8Array.from(atob(%q), byte => byte.charCodeAt(0))], "logo.png", {type: "image/png"}))
		editor.file.files = files.files
		editor.file.dispatchEvent(new Event("change"))
	}`, base64.StdEncoding.EncodeToString(picture.Bytes())))
	p.Click("[name=save]")
	p.Await("#key", "pictures/logo.png")
	p.Await("#facts", "image/png")
	p.AwaitTrue("byID('picture').naturalWidth === 30")
	harness.Verify(t, harness.Pairs{"pictures/untyped": picture.String(), "pictures/logo.png": picture.String()}, n)
}

// TestConsoleShowsNodesAndRing checks the layout on narrow and wide screens, before and after quorum loss.
func TestConsoleShowsNodesAndRing(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 4)
	harness.AwaitSettled(t, nodes)
	harness.Load(t, harness.Pairs{"users/7": "Ada", "users/8": "Bob", "zoo": "x"}, nodes[0])
	p := chromium.OpenPage(t, "http://"+nodes[0].Address()+"/ui")
	p.Await("#peers", "peer4")
	awaitFit := func() {
		t.Helper()
		for _, width := range []int64{1920, 1280, 1255, 1024, 730, 390} {
			p.Do(chromedp.EmulateViewport(width, 900))
			p.AwaitTrue(fmt.Sprintf(`innerWidth === %d && document.documentElement.scrollWidth <= innerWidth`, width))
			p.AwaitTrue(`Array.from(document.querySelectorAll("#peers :is(a, small)")).every(name => name.getClientRects().length <= 1)`)
			p.AwaitTrue(`Array.from(document.querySelectorAll("#peers td")).every(cell => cell.scrollWidth <= cell.clientWidth + 1)`)
		}
	}
	awaitFit()
	p.AwaitTrue(`byID("peers").getBoundingClientRect().bottom + scrollY <= 667`) // the first screen of a small phone
	p.AwaitTrue(`Array.from(document.querySelectorAll("#peers a")).every(link => link.offsetWidth >= 44 && link.offsetHeight >= 44)`)

	// The narrowest table has room for a busy node's figures, and breaks no address or version.
	p.Do(chromedp.EmulateViewport(1250, 900))
	p.AwaitTrue(`(() => {
		const texts = {
			address: "192.168.100.101:9876", version: "v0.20.0", uptime: "100 min", rate: "12,345", p99: "250 ms", fsync: "2.5 ms",
			ack: "2.5 ms", data: "118 MiB", memory: "146 MiB of 1.0 GiB", disk: "153 GiB (20%)",
		}
		const cell = name => document.querySelector("#peers ." + name)
		for (const [name, text] of Object.entries(texts)) cell(name).textContent = text

		const isOneLine = name => {
			const range = new Range()
			range.selectNodeContents(cell(name))
			return range.getClientRects().length === 1
		}
		return innerWidth === 1250 && document.documentElement.scrollWidth <= innerWidth && ["address", "version"].every(isOneLine)
	})()`)

	// A chart has a gap for a missing value. Its axes end at round numbers.
	p.Run(`chart = element("div"); drawChart(chart, [{at: 0, value: 30}, {at: 30, value: null}, {at: 60, value: 340}, {at: 90, value: 100}], String, 10)`)
	p.AwaitTrue(`Array.from(chart.querySelectorAll("span"), tick => tick.textContent).join() === "400,200,0,−2 min,−1 min,now"`)
	p.AwaitTrue(`chart.querySelector(".line").getAttribute("d") === "M25.00 92.50h0M75.00 15.00h0L100.00 75.00"`)
	p.Await("#plots figure:last-child .y-axis", "s\n0")
	p.Await("#plots figure:last-child .x-axis", "now")

	// In a large cluster two responses may carry the same counters for a node. Its load must not drop to zero.
	p.AwaitTrue(`[[0, 0], [6, 600], [6, 600], [12, 900]].map(([second, requests]) => countLoad({latencies: [1], nodes: [{
		id: "x", started: "once", at: new Date(1000 * second).toISOString(), requests: {},
		operations: {read: {requests, failed: 0, buckets: [requests, 0]}},
	}]}).get("x")?.rate).join() === ",100,100,50"`)

	// The pointer is on the right side of the ring, where the second of four nodes begins.
	p.Run(`{
		const box = byID("ring").getBoundingClientRect(), clientX = box.left + .8 * box.width, clientY = box.top + .55 * box.height
		byID("ring").dispatchEvent(new PointerEvent("pointermove", {clientX, clientY}))
	}`)
	p.Await("#pointed", "peer2 ·")
	p.Run(`byID("shade").value = "data"; byID("shade").dispatchEvent(new Event("change"))`)
	p.AwaitTrue(`Array.from(document.querySelectorAll(".shade")).some(part => part.style.opacity > 0)`)

	p.Fill("#find input", "users/9")
	p.Click("#find button")
	p.Await("#found", "The key has no value yet")
	p.Fill("#find input", "users/7")
	p.Click("#find button")
	p.Click("#found a")
	p.Await("#text", "Ada")
	p.AwaitTrue(`byID("total").textContent === "2 keys" && byID("found").textContent === ""`) // the key may be deleted now

	for _, n := range nodes[1:] {
		n.Kill()
	}
	p.Await("#verdict", "Failing: no key can be read or written")
	p.Await("#more-health", "3 of 4 nodes are unreachable")
	p.Await("#more-health", "recover from the surviving nodes")
	p.Click("nav a:first-child")
	p.Await("#peers tr:nth-child(3)", "unreachable")
	awaitFit()
}

func TestConsoleShowsHotKeysClientsAndEvents(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)
	harness.AwaitSettled(t, nodes)
	for range 30 {
		must(t, nodes[0].Put("users/7", "Ada"))
	}
	p := chromium.OpenPage(t, "http://"+nodes[0].Address()+"/ui")
	p.Await("#verdict", "and have 2 replicas in memory")
	p.Await("#more-health", "--data-dir")
	p.Await("#hot-keys", "users/7")
	p.Await("#clients", "127.0.0.1")
	p.Await("#clients", "/s, ")
	p.Await("#events", "peer2 has joined")
	must(t, nodes[1].Leave())
	p.Await("#events", "peer2 has left")
	p.Await("#events", "asked by 127.0.0.1")

	// The list is refreshed every two seconds, and keeps the focus.
	p.Run(`document.querySelector("#hot-keys a").focus()`)
	must(t, nodes[0].Put("users/7", "Ada Lovelace"))
	p.AwaitTrue(`document.activeElement.innerText === "users/7"`)
	p.Do(chromedp.KeyEvent(kb.Enter))
	p.Await("#text", "Ada Lovelace")

	p.Click("nav a")
	p.Await("#activity", "Hot keys, averaged")
	p.AwaitTrue(`document.querySelector("#hot-keys + p").textContent === "None"`) // no token hides any
	p.AwaitTrue(`(fill("hot-keys", [["k".repeat(330), "1/s", "#"]]), document.querySelector("#hot-keys a").offsetHeight < 45)`)
}
