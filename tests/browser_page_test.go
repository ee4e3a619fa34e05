package tests

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/harness"
)

// page is a page in a real browser.
type page struct {
	t       *testing.T
	browser context.Context
}

// openBrowser opens a blank page in Chromium, which runs until the test ends.
func openBrowser(t *testing.T) *page {
	t.Helper()
	harness.Need(t, "chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, // required when running as root
		chromedp.ExecPath("chromium"), chromedp.UserDataDir(harness.Dir(t, "browser")))
	program, stop := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(stop)
	browser, closePage := chromedp.NewContext(program)
	t.Cleanup(closePage)
	if err := chromedp.Do(browser, chromedp.Navigate("about:blank")); err != nil {
		t.Fatalf("start Chromium: %v", err)
	}
	return &page{t, browser}
}

func (p *page) navigate(address string) { p.t.Helper(); p.do(chromedp.Navigate(address)) }

// openPage opens an address in a new browser. The test fails if the page throws an exception or violates its
// Content-Security-Policy.
func openPage(t *testing.T, address string) *page {
	t.Helper()
	p := openBrowser(t)
	messages := chromedp.Console(p.browser)
	go func() {
		for message, err := range messages {
			if err == nil && (message.IsException() || message.Source == "security") {
				t.Errorf("the page: %s", message)
			}
		}
	}()
	p.navigate(address)
	return p
}

// do executes user actions. Each waits until its element exists.
func (p *page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.browser, time.Minute)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		shown, _ := chromedp.Run(p.browser, chromedp.Evaluate[string]("location + '\\n' + document.body.innerText"))
		p.t.Fatalf("%v; the page shows %s", err, shown)
	}
}

func (p *page) click(on chromedp.CSS) { p.t.Helper(); p.do(chromedp.Click(on)) }

// fill replaces the text of a field.
func (p *page) fill(field chromedp.CSS, text string) {
	p.t.Helper()
	p.do(chromedp.Clear(field), chromedp.SendKeys(field, text))
}

// await waits until the user can read a text in an element.
func (p *page) await(element, text string) {
	p.t.Helper()
	harness.Await(p.t, time.Minute, fmt.Sprintf("the page says %q", text), func() error {
		got, err := chromedp.Run(p.browser, chromedp.Evaluate[string](fmt.Sprintf("document.querySelector(%q)?.innerText ?? ''", element)))
		if err != nil || !strings.Contains(got, text) {
			return fmt.Errorf("%s: got %q, %v", element, got, err)
		}
		return nil
	})
}

// run evaluates a script in the page.
func (p *page) run(script string) {
	p.t.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](script))
}

// awaitTrue waits until an expression is true in the page.
func (p *page) awaitTrue(expression string) {
	p.t.Helper()
	harness.Await(p.t, time.Minute, expression, func() error {
		got, err := chromedp.Run(p.browser, chromedp.Evaluate[bool]("Boolean("+expression+")"))
		if err != nil || !got {
			return fmt.Errorf("got %v, %v", got, err)
		}
		return nil
	})
}

// stubConfirm makes confirm() return accept. The page's variable "asked" holds the last prompt.
func (p *page) stubConfirm(accept bool) {
	p.t.Helper()
	p.run(fmt.Sprintf("asked = ''; confirm = text => { asked = text; return %v }", accept))
}
