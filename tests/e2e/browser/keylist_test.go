//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// TestConsoleBrowsesManyKeys checks what the key list shows, and what that costs the node.
func TestConsoleBrowsesManyKeys(t *testing.T) {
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
	post := func(path, mediaType, body string) {
		t.Helper()
		res, err := n.Do("POST", path, []byte(body), "Content-Type", mediaType, "Prefer", "return=minimal")
		if err != nil || res.Status != http.StatusOK || len(res.Body) > 0 {
			t.Fatalf("POST %s: got %d %q, %v", path, res.Status, res.Body, err)
		}
	}
	post("/db", "application/x-ndjson", batch.String())
	post("/db/archive", "application/x-tar", strings.Repeat("x", 3<<20))

	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui")
	p.Do(chromedp.EmulateViewport(1440, 900))
	p.Run(`{
		const send = fetch
		requests = []
		held = null // a promise that requests wait for
		fetch = async (url, options) => {
			requests.push((options.method ?? "GET") + " " + url)
			await held
			return send(url, options)
		}
	}`)
	p.Click("#to-keys")
	p.AwaitTrue(listRows + `.startsWith("flat/ session: users/ zone:eu/ archive item000 ")`)
	p.AwaitTrue(`list.offsetWidth > .9 * innerWidth`)
	p.Await("#row-archive .size", "3.0 MiB")
	p.Await("#row-archive .type", "application/x-tar")

	// No large value is downloaded, and only the rows that have been on the screen cost a request.
	p.Await("#row-item005 .size", "1 B")
	p.Run(`byID("row-item190").scrollIntoView()`)
	p.Await("#row-item190 .size", "1 B")
	p.AwaitTrue(`requests.includes("HEAD db/item190") && !requests.includes("HEAD db/item100")`)
	p.AwaitTrue(`!requests.some(request => /^GET db\/(archive|item100)|&values(?!=false)/.test(request))`)

	// A row follows its value. Neither it nor its content type is taken for markup.
	p.Run(`scrollTo(0, 0)`)
	const markup = "text/<img src=x onerror=alert(1)>"
	post("/db/archive", markup, "<b>hi")
	p.Await("#row-archive .preview", "<b>hi")
	p.Await("#row-archive .size", "5 B")
	p.Await("#row-archive .type", markup)

	// Both delimiters work at each depth, also in an address that was typed.
	p.Run(`location.hash = "#keys/zone:"`)
	p.AwaitTrue(listRows + ` === "Uptoallkeys eu/"`)
	p.Click("#list .folder")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 0 1"`)
	p.Fill("[name=prefix]", "users/")
	p.AwaitTrue(listRows + ` === "Uptoallkeys 0: 1:"`)

	// A slow listing neither takes the focus from a user who types, nor replaces a view that was opened after it.
	const hold = `held = new Promise(resolve => { release = resolve }); requests = []; `
	p.Run(hold + `list.querySelector("a").focus(); location.hash = "#keys/zone:"`)
	p.AwaitTrue(`requests.some(request => request.includes("prefix=zone"))`)
	p.Run(`browse.prefix.focus(); release()`)
	p.AwaitTrue(listRows + ` === "Uptoallkeys eu/" && document.activeElement === browse.prefix`)
	p.Run(hold + `history.replaceState(null, "", "#keys/users%2F"); isDone = false; void showView().then(() => { isDone = true })`)
	p.Run(`history.replaceState(null, "", "#keys/zone:"); showView(); release()`)
	p.AwaitTrue(`isDone && ` + listRows + ` === "Uptoallkeys eu/"`)

	// The list says that it has not seen all folders, and reads on when its rows run out.
	p.Fill("[name=prefix]", "flat/")
	p.Await("#listed", "Showing 200 of the first 5,000 names. More folders may follow")
	p.Run(`list.hidden = true; maxRows = 5000; byID("more").click()`) // spares 24 clicks, and the layout of so many rows
	p.AwaitTrue(`list.rows.length === 5102 && list.querySelector(".folder").textContent === "last/" && byID("more").hidden`)

	p.Fill("[name=prefix]", "arch")
	p.AwaitTrue(`list.rows.length === 2`)
	p.Run(`list.hidden = false`)
	p.AwaitTrue(listRows + ` === "Uptoallkeys archive"`)
	p.Do(chromedp.EmulateViewport(390, 844))
	p.AwaitTrue(`innerWidth === 390 && document.documentElement.scrollWidth <= innerWidth && byID("row-archive").cells[1].offsetWidth > 0`)
}

func TestConsoleShowsChainOfFoldersAsOneRow(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	for _, key := range []string{"cache:https://shop.example/a/1", "cache:https://shop.example/b/c/2", "plain"} {
		must(t, n.Put(key, "a value"))
	}
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys/")
	p.AwaitTrue(listRows + ` === "cache:https://shop.example/ plain"`)
	p.Click("#list .folder")
	p.AwaitTrue(listRows + ` === "Uptoallkeys a/ b/c/"`)
	p.Click("#list tr:last-child a")
	p.AwaitTrue(listRows + ` === "Uptocache:https://shop.example/ 2"`)

	// A key that branches off the chain must not stay hidden.
	p.Run(`location.hash = "#keys/"`)
	p.AwaitTrue(listRows + ` === "cache:https://shop.example/ plain"`)
	must(t, n.Put("cache:https://wiki.example/1", "v"))
	p.AwaitTrue(listRows + ` === "cache:https:// plain"`)

	p.Do(chromedp.EmulateViewport(390, 844))
	p.Await("#row-plain .preview", "a value")
	p.AwaitTrue(`innerWidth === 390 && Array.from(list.rows).every(row => row.cells[0].offsetWidth > .8 * list.offsetWidth)`)
}
