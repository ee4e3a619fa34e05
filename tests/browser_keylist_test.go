package tests

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/harness"
)

// TestLongConsoleBrowsesManyKeys checks what the key list shows, and what that costs the node.
func TestLongConsoleBrowsesManyKeys(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "16")
	var batch strings.Builder
	// A listing reads 5,000 names at most. So flat/ is too large for one, and the folders that follow session: are
	// found only if it is skipped.
	for format, count := range map[string]int{"item%03d": 455, "session:%04d": 6000, "flat/%04d": 5100, "users/%d:name": 2, "zone:eu/%d": 2} {
		for i := range count {
			fmt.Fprintf(&batch, "{\"key\":%q,\"value\":\"v\"}\n", fmt.Sprintf(format, i))
		}
	}
	fmt.Fprintln(&batch, `{"key":"flat/last/1","value":"v"}`)
	post := func(path, mediaType, body string) (version string) {
		t.Helper()
		res, err := n.Do("POST", path, []byte(body), "Content-Type", mediaType, "Prefer", "return=minimal")
		if err != nil || res.Status != http.StatusOK || len(res.Body) > 0 {
			t.Fatalf("POST %s: got %d %q, %v", path, res.Status, res.Body, err)
		}
		return strings.Trim(res.Header.Get("ETag"), `"`)
	}
	post("/db", "application/x-ndjson", batch.String())
	version := post("/db/archive", "application/x-tar", strings.Repeat("x", 3<<20))

	p := openPage(t, "http://"+n.Address()+"/ui")
	p.do(chromedp.EmulateViewport(1440, 900))
	p.run(`{
		const send = fetch
		requests = []
		held = null // a promise that requests wait for
		fetch = async (url, options) => {
			requests.push((options.method ?? "GET") + " " + url)
			await held
			return send(url, options)
		}
	}`)
	p.click("#to-keys")
	p.awaitTrue(listRows + `.startsWith("flat/ session: users/ zone: archive item000 ")`)
	p.awaitTrue(`list.offsetWidth > .9 * innerWidth`)
	p.await("#row-archive .size", "3.0 MiB")
	p.await("#row-archive .type", "application/x-tar")
	p.await("#row-archive .etag", version)

	// No value is downloaded, and only the rows that have been on the screen cost a request.
	p.await("#row-item005 .size", "1 B")
	p.run(`byID("row-item190").scrollIntoView()`)
	p.await("#row-item190 .size", "1 B")
	p.awaitTrue(`requests.includes("HEAD db/item190") && !requests.includes("HEAD db/item100")`)
	p.awaitTrue(`!requests.some(request => /^GET db\/|&values(?!=false)/.test(request))`)

	// A row follows its value. A content type is text, too.
	p.run(`scrollTo(0, 0)`)
	const markup = "text/<img src=x onerror=alert(1)>"
	version = post("/db/archive", markup, "small")
	p.await("#row-archive .etag", version)
	p.await("#row-archive .size", "5 B")
	p.await("#row-archive .type", markup)

	// Both delimiters work at each depth, also in an address that was typed.
	p.run(`location.hash = "#keys/zone:"`)
	p.awaitTrue(listRows + ` === "Uptoallkeys eu/"`)
	p.click("#list .folder")
	p.awaitTrue(listRows + ` === "Uptozone: 0 1"`)
	p.fill("[name=prefix]", "users/")
	p.awaitTrue(listRows + ` === "Uptoallkeys 0: 1:"`)

	// A slow listing neither takes the focus from a user who types, nor replaces a view that was opened after it.
	const hold = `held = new Promise(resolve => { release = resolve }); requests = []; `
	p.run(hold + `list.querySelector("a").focus(); location.hash = "#keys/zone:"`)
	p.awaitTrue(`requests.some(request => request.includes("prefix=zone"))`)
	p.run(`browse.prefix.focus(); release()`)
	p.awaitTrue(listRows + ` === "Uptoallkeys eu/" && document.activeElement === browse.prefix`)
	p.run(hold + `history.replaceState(null, "", "#keys/users%2F"); isDone = false; void showView().then(() => { isDone = true })`)
	p.run(`history.replaceState(null, "", "#keys/zone:"); showView(); release()`)
	p.awaitTrue(`isDone && ` + listRows + ` === "Uptoallkeys eu/"`)

	// The list says that it has not seen all folders, and reads on when its rows run out.
	p.fill("[name=prefix]", "flat/")
	p.await("#listed", "Showing 200 of the first 5,000 names. More folders may follow")
	p.run(`list.hidden = true; maxRows = 5000; byID("more").click()`) // spares 24 clicks, and the layout of so many rows
	p.awaitTrue(`list.rows.length === 5102 && list.querySelector(".folder").textContent === "last/" && byID("more").hidden`)

	p.fill("[name=prefix]", "arch")
	p.awaitTrue(`list.rows.length === 2`)
	p.run(`list.hidden = false`)
	p.awaitTrue(listRows + ` === "Uptoallkeys archive"`)
	p.do(chromedp.EmulateViewport(390, 844))
	p.awaitTrue(`innerWidth === 390 && document.documentElement.scrollWidth <= innerWidth && byID("row-archive").cells[1].offsetWidth > 0`)
}
