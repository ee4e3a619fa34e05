//go:build e2e

package browser_test

import (
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

func TestConsoleShowsSizesOnClick(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "16")
	const markup = "<img src=x onerror=alert(1)>"
	for key, size := range map[string]int{"logs/app/1": 2 << 20, "logs/web/1": 1 << 20, markup + "\n/1": 400_000, "user:7": 90_000, "motd": 5} {
		_, err := n.Do("PUT", "/db/"+url.PathEscape(key), make([]byte, size))
		harness.Must(t, err)
	}
	const names = `Array.from(document.querySelectorAll("#sizes a"), link => link.textContent).join()`

	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys")
	p.Do(chromedp.EmulateViewport(360, 740))
	p.Await("#total", "5 keys")
	p.Click("#show-sizes")
	p.AwaitTrue(names + ` === "logs/,` + markup + `%0A/,user:,motd"`)
	p.Await("#sizes b", "3.0 MiB")
	p.AwaitTrue(`document.documentElement.scrollWidth <= innerWidth`)

	// A click in the view goes deeper. Any other way to a folder must not make the nodes read it.
	p.Click("#sizes li:first-child a")
	p.AwaitTrue(names + ` === "logs/app/,logs/web/"`)
	p.Click("#list .up")
	p.AwaitTrue(`listed === "" && byID("sizes").hidden`)
}
