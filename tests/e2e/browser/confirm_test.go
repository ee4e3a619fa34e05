//go:build e2e

package browser_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// These tests are about the console's third rule: it writes only what the user has just confirmed, and shows the outcome
// where the user is looking.

func TestConsoleDropsRefusedWriteBeforeNextSignIn(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/users%2F/users%2F1", "admin")
	f.StubConfirm(true)
	// Only the write may learn that the token is no longer valid.
	const revokeAndClick = `sessionStorage.setItem("token", "revoked"); document.querySelector(%q).click()`
	signInAgain := func() {
		f.Click("#token")
		f.enter("admin")
		f.Await("#text", "Ada")
		f.Await("#verdict", "Healthy")
		f.Await("#list", "Ada")
		harness.Verify(t, harness.Pairs{"secret/plan": "world domination", "users/1": "Ada"}, f.node)
	}

	f.Await("#text", "Ada")
	f.Click("#change")
	f.Fill("[name=text]", "discarded")
	f.Run(fmt.Sprintf(revokeAndClick, "[name=save]"))
	f.Await("#ask-token[open]", "does not know that token")
	f.Click("#keep-token")
	f.Await("#told", "Nothing was changed")
	f.Click("[name=cancel]")
	signInAgain()

	f.Run(fmt.Sprintf(revokeAndClick, "#delete"))
	f.Await("#ask-token[open]", "does not know that token")
	f.Click("#keep-token")
	f.Await("#notices", "users/1: The node does not know the token. Nothing was changed.")
	signInAgain()
}

func TestConsoleOffersNoCancelDuringSave(t *testing.T) {
	t.Parallel()
	proceed := make(chan struct{})
	f := newProxiedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		select {
		case <-proceed:
			forward.ServeHTTP(w, r)
		case <-t.Context().Done():
		}
	})
	f.write("PUT", "k", "old")
	f.open("k")
	f.StubConfirm(true)
	f.Click("#change")
	f.Fill("[name=text]", "new")
	f.Click("[name=save]")
	f.Do(chromedp.SendKeys(chromedp.CSS("[name=text]"), kb.Escape))
	f.AwaitTrue(`editor.cancel.disabled && !editor.hidden && asked === ""`)

	f.Click("#new")
	f.AwaitTrue(`asked.includes("leaving does not cancel it")`)
	close(proceed)
	f.Await("#notices", "k: Saved.")
}

func TestConsoleDeletesNoFolderWhileListingIsPending(t *testing.T) {
	t.Parallel()
	var holds atomic.Bool
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if holds.Load() && r.URL.Query().Get("prefix") == "b/" {
			<-r.Context().Done()
			return
		}
		forward.ServeHTTP(w, r)
	})
	pairs := harness.Pairs{"a/1": "v", "b/1": "v", "nullable": "v"}
	harness.Load(t, pairs, f.node)
	f.StubConfirm(true)
	f.Fill("[name=prefix]", "a/")
	f.AwaitTrue(`!byID("delete-all").hidden && browse.prefix.value === "a/" && listed === "a%2F"`)

	holds.Store(true)
	f.Run(`browse.prefix.value = "b/"; browse.requestSubmit(); byID("delete-all").click()`)
	f.Await("#list-age", "No response yet")
	f.AwaitTrue(`asked === "" && byID("delete-all").hidden`)
	harness.Verify(t, pairs, f.node)
}

func TestConsoleReportsConflictWhenTTLChangedDuringItsEdit(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "k", "v", "Content-Type", "text/plain", "DHT-TTL", "1h")
	f.open("k")
	f.Click("#change")
	f.Fill("[name=ttl]", "5h")

	f.write("PATCH", "k", "", "DHT-TTL", "1d")
	f.Click("[name=save]")
	f.Await("#told", "The TTL was changed since you opened it")
	f.Await("#facts", "24 hours")
	f.Click("[name=replace]")
	f.expectSaved("k", "v", "text/plain", 5*hour)
}

func TestConsoleStaysInPlaceWhenBackIsCancelled(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	for _, key := range []string{"a", "b", "c"} {
		f.write("PUT", key, "v")
		f.open(key)
	}
	f.Click("#change")
	f.Fill("[name=text]", "draft")

	f.StubConfirm(false)
	f.Run("history.back()")
	f.AwaitTrue(`asked !== "" && location.hash === "#keys//c" && editor.text.value === "draft"`)

	f.StubConfirm(true)
	f.Run("history.back()")
	f.AwaitTrue(`opened === "b"`)
}

// manyKeys returns more keys below a prefix than a window shows.
func manyKeys(prefix string, count int) harness.Pairs {
	pairs := harness.Pairs{}
	for i := range count {
		pairs[fmt.Sprintf("%s%03d", prefix, i)] = "v"
	}
	return pairs
}

func TestConsoleShowsRefusedDeleteAllOnScreen(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/many%2F", "admin")
	harness.Load(t, manyKeys("many/", 100), f.node)
	f.Await("#list", "099")
	f.StubConfirm(true)
	f.AwaitTrue(`!byID("delete-all").hidden`)
	// The token loses the permission just before the click.
	f.Run(fmt.Sprintf(`sessionStorage.setItem("token", %q); byID("delete-all").click()`, f.tokens.ByName["reader"]))
	f.Await("#notices", "it needs write:many/")
	f.Await("#notices", "Nothing was deleted")
	f.AwaitTrue(inView("#outcomes p"))
	f.Run("scrollTo(0, 2000)")
	f.AwaitTrue(inView("#outcomes p"))
	f.AwaitTrue(`byID("delete-all").hidden`)

	// The next token may not learn the prefix from the notice.
	f.Click("#token")
	f.enter("users")
	f.AwaitTrue(`!byID("notices").textContent.includes("many")`)
}

func TestConsoleCanScrollToOtherValueInConflictBesideLongList(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.Do(chromedp.EmulateViewport(1366, 650))
	harness.Load(t, manyKeys("k", 200), f.node)
	f.Await("#list", "k199")
	f.open("k100")
	f.Run(`byID("row-k100").scrollIntoView()`)
	f.Click("#change")
	f.Fill("[name=text]", "mine")
	f.write("PUT", "k100", strings.Repeat("theirs\n", 8))
	f.Click("[name=save]")
	f.Await("#told", "Its current value is below")
	f.AwaitTrue(inView("#told"))

	f.Run(`byID("value").scrollBy(0, 2000)`)
	f.AwaitTrue(inView("#text") + ` && byID("text").textContent.startsWith("theirs")`)
}

func TestConsoleTellsOutcomeOfInvalidTTLAndOfSaveWithWriteOnlyToken(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/inbox%2F/", "writer")
	f.AwaitTrue("!editor.hidden")
	f.Fill("#editor [name=key]", "inbox/1")
	f.Fill("[name=text]", "hello")
	f.Run(`editor.ttl.value = "5м"`)
	f.Click("[name=save]")
	f.Await("#told", `"5м"`)
	f.Await("#told", "Nothing was changed")

	f.Fill("[name=ttl]", "5m")
	f.Click("[name=save]")
	f.Await("#told", "it needs read:inbox/1")
	f.Await("#done", "Saved at")
	f.AwaitTrue(inView("#done"))
	harness.Verify(t, harness.Pairs{"secret/plan": "world domination", "users/1": "Ada", "inbox/1": "hello"}, f.node)
}

func TestConsoleKeepsLongListAfterSave(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	harness.Load(t, manyKeys("k", 360), f.node)
	f.Await("#listed", "Showing 200 of 360")
	f.Click("#more")
	f.Click("#row-k350 a")
	f.Await("#text", "v")
	f.Click("#change")
	f.Fill("[name=text]", "saved")
	f.Click("[name=save]")
	f.Await("#text", "saved")
	f.Run(`document.querySelector("#row-k350").scrollIntoView({block: "center"})`) // only rows on the screen load their values
	f.Await("#row-k350 .preview", "saved")
	f.AwaitTrue("list.rows.length === 360")
}

// cutResponse passes on the first half of a response as if it were all, as some proxies do when a node dies.
func cutResponse(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	whole := httptest.NewRecorder()
	forward.ServeHTTP(whole, r)
	maps.Copy(w.Header(), whole.Header())
	w.Header().Del("Content-Length")
	w.WriteHeader(whole.Code)
	_ = http.NewResponseController(w).Flush() // so that net/http adds no length

	body := whole.Body.String()
	_, _ = fmt.Fprint(w, body[:strings.LastIndex(body[:len(body)/2], "\n")+1])
}

func TestConsoleTakesNoPartOfResponseForWhole(t *testing.T) {
	t.Parallel()
	var cuts atomic.Int32 // how many more responses are cut
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isReadOfKeys(r) && r.Method == http.MethodGet && cuts.Add(-1) >= 0 {
			cutResponse(w, r, forward)
			return
		}
		forward.ServeHTTP(w, r)
	})
	value := strings.Repeat("a line\n", 10_000)
	harness.Load(t, harness.Pairs{"a": value, "b": value, "c": value, "d": value}, f.node)
	f.AwaitTrue(listRows + ` === "a b c d"`)

	cuts.Store(1 << 30)
	f.Run(`location.hash = "#keys//a"`)
	f.write("PUT", "e", value)
	f.Await("#value-age", "cut off")
	f.Await("#list-age", "cut off")
	f.AwaitTrue(listRows + ` === "a b c d" && byID("reading").hidden`)

	cuts.Store(0)
	f.AwaitTrue(listRows + ` === "a b c d e" && !byID("reading").hidden`)
	f.Run(`URL.createObjectURL = file => { downloaded = file.size; return "#" }; HTMLAnchorElement.prototype.click = () => {}`)
	cuts.Store(3)
	f.Click("#download")
	f.AwaitTrue("globalThis.downloaded")
	if got := f.Eval("downloaded"); got != fmt.Sprint(len(value)) {
		t.Errorf("the download has %s bytes, want %d", got, len(value))
	}
}

func TestConsoleEditsKeyThatIsNotUTF8BehindNginx(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	const key = "é//\xff"
	must(t, n.Put(key, "old"))
	p := chromium.OpenPage(t, startNginx(t, n.Address())+"#keys/%C3%A9%2F%2F/%C3%A9%2F%2F%FF")
	p.Await("#text", "old")
	p.Click("#change")
	p.Fill("[name=text]", "mine")
	p.Click("[name=save]")
	p.Await("#text", "mine")
	harness.Verify(t, harness.Pairs{key: "mine"}, n)

	p.AwaitTrue("isWatched(opened)")
	for _, value := range []string{"theirs", "again"} {
		must(t, n.Put(key, value))
		p.Await("#text", value)
	}
}

// An Enter that is meant for the editor would answer the question.
func TestConsoleDoesNotAskToDeleteAllWhileUserTypes(t *testing.T) {
	t.Parallel()
	proceed := make(chan struct{})
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Has("count") {
			select {
			case <-proceed:
			case <-r.Context().Done():
			}
		}
		forward.ServeHTTP(w, r)
	})
	pairs := harness.Pairs{"a/1": "v", "a/2": "v"}
	harness.Load(t, pairs, f.node)
	f.StubConfirm(true)
	f.Run(`location.hash = "#keys/a%2F/a%2F1"`)
	f.Click("#delete-all")
	f.Click("#change")
	f.Fill("[name=text]", "draft")

	close(proceed)
	f.Await("#notices", "Nothing was deleted")
	f.AwaitTrue(`asked === ""`)
	harness.Verify(t, pairs, f.node)
}
