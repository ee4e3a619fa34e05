//go:build e2e

// Package chromium drives pages in a real browser.
package chromium

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/harness"
)

type Page struct {
	t       *testing.T
	browser context.Context
}

// OpenBrowser opens a blank page in Chromium, which runs until the test ends.
func OpenBrowser(t *testing.T, more ...chromedp.ExecAllocatorOption) *Page {
	t.Helper()
	harness.Need(t, "chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, // required when running as root
		chromedp.ExecPath("chromium"), chromedp.UserDataDir(harness.Dir(t, "browser")))
	program, stop := chromedp.NewExecAllocator(t.Context(), append(options, more...)...)
	t.Cleanup(stop)
	browser, closePage := chromedp.NewContext(program)
	t.Cleanup(closePage)
	if err := chromedp.Do(browser, chromedp.Navigate("about:blank")); err != nil {
		t.Fatalf("start Chromium: %v", err)
	}
	return &Page{t, browser}
}

func (p *Page) Navigate(address string) { p.t.Helper(); p.Do(chromedp.Navigate(address)) }

// OpenPage opens an address in a new browser. The test fails if the page throws an exception or violates its
// Content-Security-Policy.
func OpenPage(t *testing.T, address string, more ...chromedp.ExecAllocatorOption) *Page {
	t.Helper()
	p := OpenBrowser(t, more...)
	messages := chromedp.Console(p.browser)
	go func() {
		for message, err := range messages {
			if err == nil && (message.IsException() || message.Source == "security") {
				t.Errorf("the page: %s", message)
			}
		}
	}()
	p.Navigate(address)
	return p
}

// Do executes user actions. Each waits until its element exists.
func (p *Page) Do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.browser, time.Minute)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		p.t.Fatalf("%v; the page shows %s", err, p.shown())
	}
}

// shown returns the page's address and text, for a failure message.
func (p *Page) shown() string {
	text, _ := chromedp.Run(p.browser, chromedp.Evaluate[string]("location + '\\n' + document.body.innerText"))
	return text
}

func (p *Page) Click(on chromedp.CSS) { p.t.Helper(); p.Do(chromedp.Click(on)) }

// Fill replaces the text of a field.
func (p *Page) Fill(field chromedp.CSS, text string) {
	p.t.Helper()
	p.Do(chromedp.Clear(field), chromedp.SendKeys(field, text))
}

// Await waits until the element that matches a CSS selector displays text.
func (p *Page) Await(element, text string) {
	p.t.Helper()
	harness.Await(p.t, time.Minute, fmt.Sprintf("the page says %q", text), func() error {
		got, err := chromedp.Run(p.browser, chromedp.Evaluate[string](fmt.Sprintf("document.querySelector(%q)?.innerText ?? ''", element)))
		if err != nil || !strings.Contains(got, text) {
			return fmt.Errorf("%s: got %q, %v", element, got, err)
		}
		return nil
	})
}

// Run evaluates a script in the page.
func (p *Page) Run(script string) {
	p.t.Helper()
	p.Do(chromedp.Evaluate[chromedp.Void](script))
}

// AwaitTrue waits until an expression is true in the page.
func (p *Page) AwaitTrue(expression string) {
	p.t.Helper()
	defer p.logIfFailed(p.t.Failed())
	harness.Await(p.t, time.Minute, expression, func() error {
		got, err := chromedp.Run(p.browser, chromedp.Evaluate[bool]("Boolean("+expression+")"))
		if err != nil || !got {
			return fmt.Errorf("got %v, %v", got, err)
		}
		return nil
	})
}

// logIfFailed logs the page if the test has just failed.
func (p *Page) logIfFailed(hadFailed bool) {
	if p.t.Failed() && !hadFailed {
		p.t.Logf("the page shows %s", p.shown())
	}
}

// StubConfirm makes confirm() return accept. The page's variable "asked" holds the last prompt.
func (p *Page) StubConfirm(accept bool) {
	p.t.Helper()
	p.Run(fmt.Sprintf("asked = ''; confirm = text => { asked = text; return %v }", accept))
}

// Eval returns the result of an expression, as text.
func (p *Page) Eval(expression string) string {
	p.t.Helper()
	text, err := chromedp.Run(p.browser, chromedp.Evaluate[string]("String("+expression+")"))
	if err != nil {
		p.t.Fatalf("%s: %v", expression, err)
	}
	return text
}
