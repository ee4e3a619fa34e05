//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/harness"
)

// isDeleteStep reports whether a request deletes keys by prefix. The first one, without a cursor, deletes nothing.
func isDeleteStep(r *http.Request) bool {
	return r.Method == http.MethodDelete && r.URL.Query().Get("cursor") != ""
}

func TestConsoleStatesNoCountAfterDeleteAllHasLostResponse(t *testing.T) {
	t.Parallel()
	var steps atomic.Int32
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isDeleteStep(r) && steps.Add(1) == 1 {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		forward.ServeHTTP(w, r)
	})
	harness.Load(t, harness.Pairs{"logs/1": "v", "logs-old/1": "v", "kept": "v"}, f.node)
	f.StubConfirm(true)
	f.Fill("[name=prefix]", "logs")
	f.AwaitTrue(listRows + ` === "Uptoallkeys logs-old/ logs/"`)
	f.Click("#delete-all")
	f.Await("#notices", "The keys that begin with “logs”: All are deleted.")
	f.AwaitTrue(`asked.includes("“logs”") && asked.includes("\nlogs-old/\n")`)
	f.AwaitTrue(`document.activeElement.textContent === "kept"`)
	harness.Verify(t, harness.Pairs{"kept": "v"}, f.node)

	// Another client is faster.
	f.write("PUT", "a/1", "v")
	f.Click("#list .folder")
	f.AwaitTrue(listRows + ` === "Uptoallkeys 1"`)
	f.StubConfirm(true)
	f.write("DELETE", "a/1", "")
	f.Run(`byID("delete-all").click()`)
	f.Await("#notices", "There are none")
	f.AwaitTrue(`asked === ""`)
}

func TestConsoleEndsDeleteAllOnlyWithUsersKnowledge(t *testing.T) {
	t.Parallel()
	var steps atomic.Int32 // in flight
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !isDeleteStep(r) {
			forward.ServeHTTP(w, r)
			return
		}
		steps.Add(1)
		defer steps.Add(-1)
		<-r.Context().Done()
	})
	const asksBeforeLeaving = `!dispatchEvent(new Event("beforeunload", {cancelable: true}))`
	f.write("PUT", "a/1", "v")
	f.Click("#list .folder")
	f.StubConfirm(true)
	f.AwaitTrue(`!byID("delete-all").hidden`)
	f.Click("#delete-all")
	f.Await("#deleting", "so far")
	f.AwaitTrue(asksBeforeLeaving)
	f.StubConfirm(false)
	f.Run(`byID("sign-out").click()`)
	f.AwaitTrue(`asked.includes("stops Delete all")`)

	f.Click("#stop")
	f.Await("#notices", "Delete all has stopped. Some keys may be deleted, and some may remain.")
	f.AwaitTrue(`byID("deleting").hidden && document.activeElement.id === "delete-all" && !(` + asksBeforeLeaving + `)`)
	harness.Await(t, time.Minute, "the page ends its request", func() error {
		if n := steps.Load(); n > 0 {
			return fmt.Errorf("%d are in flight", n)
		}
		return nil
	})

	// A phone does not ask.
	f.StubConfirm(true)
	f.Click("#delete-all")
	f.Await("#deleting", "so far")
	f.Run(`BeforeUnloadEvent.prototype.preventDefault = () => {}`)
	f.Do(chromedp.Reload())
	f.Await("#notices", "It stopped when the page was left")
}

func TestConsoleNoticesCoverNoButtonAndGoAway(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.Do(chromedp.EmulateViewport(1366, 650))
	harness.Load(t, manyKeys("k", 100), f.node)
	f.Await("#list", "k099")
	f.open("k050")
	f.Run(`scrollTo(0, 900); for (const key of "abcde") notify(key, "Saved.")`)
	f.AwaitTrue(`byID("outcomes").children.length === 2 && ` + inView("#outcomes"))
	f.AwaitTrue(`["key", "change", "delete"].map(byID).every(part => {
		const {x, y} = part.getBoundingClientRect()
		return document.elementFromPoint(x + 5, y + 5) === part
	})`)

	f.Run(`{ const wait = setTimeout; setTimeout = (action, delay) => wait(action, Math.min(delay, 2000)) }`)
	f.Click("#key")
	f.AwaitTrue(`byID("outcomes").children.length === 0`)
}
