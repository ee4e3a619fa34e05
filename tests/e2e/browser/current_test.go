//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// These tests are about the console's first rule: whatever it shows is current, or is marked with its age and the reason.

func TestConsoleFollowsListAndValueUnderDifferentPrefixesOfToken(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/caf%C3%A9%2F/users%2F1", "users")
	f.Await("#text", "Ada")
	f.AwaitTrue("isWatched(listed) && isWatched(opened)")
	for _, name := range []string{"first", "second"} {
		must(t, f.node.Put("users/1", name))
		must(t, f.node.Put("café/"+name, "v"))
		f.Await("#text", name)
		f.Await("#list", name)
	}
}

func TestConsoleNoticesLostAndRegainedPermission(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/users%2F/users%2F1", "users")
	f.Await("#text", "Ada")
	f.Await("#list", "Ada")
	file, err := os.ReadFile(f.tokens.Path)
	must(t, err)

	must(t, os.WriteFile(f.tokens.Path, []byte(strings.Replace(string(file), "read:users/", "read:others/", 1)), 0o600))
	f.Await("#listed", "it needs read:users/")
	f.Await("#told", "it needs read:users/1")
	f.AwaitTrue(`!byID("keys").innerText.includes("Ada")`)

	must(t, f.node.Put("users/1", "Eve"))
	must(t, os.WriteFile(f.tokens.Path, file, 0o600))
	f.Await("#text", "Eve")
	f.Await("#list", "Eve")
}

func TestConsoleMarksDataAndCatchesUpAfterLostReads(t *testing.T) {
	t.Parallel()
	var loses atomic.Bool
	f := newRelayedEditor(t, loseWhile(&loses, isReadOfKeys))
	f.write("PUT", "k", "old")
	f.open("k")
	f.Await("#list", "old")

	loses.Store(true)
	f.write("PUT", "k", "new")
	f.write("PUT", "other", "v")
	for _, mark := range []string{"#list-age", "#value-age"} {
		f.Await(mark, "seconds ago). No response from a node: a proxy answers 502")
		f.AwaitTrue(inView(mark))
	}

	loses.Store(false)
	f.Await("#text", "new")
	f.Await("#list", "new")
	f.Await("#total", "2 keys")
	f.AwaitTrue(listRows + ` === "k other" && !document.querySelector(".age:not(:empty)")`)

	// An edit stays, but the user learns of the change before saving.
	f.Click("#change")
	f.write("PUT", "k", "theirs")
	f.Await("#value-age", "changed since you began to edit it")
}

func TestConsolePollsWhileProxyRefusesWatches(t *testing.T) {
	t.Parallel()
	var loses atomic.Bool
	loses.Store(true)
	f := newRelayedEditor(t, loseWhile(&loses, func(r *http.Request) bool { return r.URL.Query().Has("watch") }))
	f.write("PUT", "k", "old")
	f.open("k")
	f.write("PUT", "k", "new")
	f.Await("#text", "new")
	f.Await("#list", "new")
}

// The page's clock stands still for the loader's backoff, so a row that waited after a success would never follow.
func TestConsoleReloadsRowOfChangingKeyWithoutBackoff(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "k", "v")
	f.Await("#row-k .preview", "v")
	f.Run(`{ const now = performance.now(); performance.now = () => now }`)
	for i := range 3 {
		f.write("PUT", "k", fmt.Sprint("value ", i))
		f.Run(`void listKeys("")`)
		f.Await("#row-k .preview", fmt.Sprint("value ", i))
	}
}

func TestConsoleHidesRowValueThatItCannotReload(t *testing.T) {
	t.Parallel()
	var loses atomic.Bool
	f := newRelayedEditor(t, loseWhile(&loses, func(r *http.Request) bool { return r.URL.Path == "/db/k" }))
	f.write("PUT", "k", "old")
	f.Await("#row-k .preview", "old")

	loses.Store(true)
	f.write("PUT", "k", "new")
	f.AwaitTrue(`getComputedStyle(document.querySelector("#row-k .preview")).color === "rgba(0, 0, 0, 0)"`)
	loses.Store(false)
	f.Await("#row-k .preview", "new")
}

func TestConsoleDatesAndRefreshesSizes(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "a/1", "v")
	f.Click("#show-sizes")
	f.Await("#sizes", "in 1 key,")
	f.Await("#sizes time", "seconds ago")

	f.write("PUT", "a/2", "v")
	f.Click("#sizes button")
	f.Await("#sizes", "in 2 keys,")
}

func TestConsoleLeavesGapInChartAndShowsRestartedNodeInMemory(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	var loses atomic.Bool
	p := chromium.OpenPage(t, "http://"+startRelay(t, n, loseWhile(&loses, func(*http.Request) bool { return true }))+"/ui")
	const line = `document.querySelector("#plots .line")?.getAttribute("d")`
	p.AwaitTrue(line + `?.includes("L")`)

	loses.Store(true)
	p.Await("#verdict", "No answer")
	loses.Store(false)
	p.AwaitTrue(line + `.match(/M/g).length >= 2`)

	// The node returns with another ID, and a ring of the same version.
	id := p.Eval(`byID("peers").rows[0].id`)
	n.Kill()
	n.Restart()
	p.AwaitTrue(fmt.Sprintf(`byID("peers").rows[0].id !== %q && document.querySelector("#peers .primaries").innerText.endsWith("4")`, id))
}

func TestConsoleKeepsCheckingHealthAfterResponseIsCutOff(t *testing.T) {
	t.Parallel()
	var isWhole atomic.Bool
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Path == "/dht/overview" && !isWhole.Load() {
			cutResponse(w, r, forward)
			return
		}
		forward.ServeHTTP(w, r)
	})
	f.Await("#verdict", "No answer")

	isWhole.Store(true)
	f.Await("#verdict", "Healthy")
}
