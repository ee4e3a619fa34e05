//go:build e2e

package browser_test

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// tokenFixture is a node that requires tokens. It has the keys secret/plan and users/1.
type tokenFixture struct {
	*chromium.Page
	t      *testing.T
	node   *harness.Node
	tokens *harness.TokenFile
}

// newTokenFixture opens the console at a view, and signs in with the named token.
func newTokenFixture(t *testing.T, view, token string) tokenFixture {
	t.Helper()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "reader", "read:")
	tokens.Add(t, "users", "read:users/", "read:caf%C3%A9/")
	tokens.Add(t, "writer", "write:inbox/")
	tokens.Add(t, "monitor", "metrics")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path, "--partitions", "4"}})
	harness.Load(t, harness.Pairs{"secret/plan": "world domination", "users/1": "Ada"}, n)

	f := tokenFixture{chromium.OpenPage(t, "http://"+n.Address()+"/ui"+view), t, n, tokens}
	f.Await("#ask-token", "This node requires a token")
	f.enter(token)
	return f
}

// enter fills in the open dialog with the named token.
func (f tokenFixture) enter(name string) {
	f.t.Helper()
	f.Fill("[name=token]", f.tokens.ByName[name])
	f.Click("#ask-token button")
}

func (f tokenFixture) revoke(name string) {
	f.t.Helper()
	text, err := os.ReadFile(f.tokens.Path)
	must(f.t, err)
	must(f.t, os.WriteFile(f.tokens.Path, regexp.MustCompile(`(?m)^`+name+` .*\n`).ReplaceAll(text, nil), 0o600))
}

// awaitGone waits until no element of the page, even a hidden one, contains a text.
func (f tokenFixture) awaitGone(text string) {
	f.t.Helper()
	f.AwaitTrue(fmt.Sprintf(`Array.from(document.querySelectorAll("main"), main => main.textContent).every(all => !all.includes(%q))`, text))
}

const secretPlan = "#keys/secret%2F/secret%2Fplan"

func TestConsoleSignsOut(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, secretPlan, "admin")
	f.Await("#text", "world domination")

	// Cancel keeps the token.
	f.Click("#token")
	f.Await("#why-token", "Use another token")
	f.Click("#keep-token")
	f.AwaitTrue(`!tokenDialog.open && sessionStorage.getItem("token")`)

	f.Click("#sign-out")
	f.Await("#ask-token[open]", "This node requires a token")
	f.AwaitTrue(`sessionStorage.length === 0 && location.hash === "" && byID("sign-out").hidden`)
	f.awaitGone("world domination")
	f.Click("#keep-token")
	f.Await("#verdict", "Enter a token")
}

func TestConsoleShowsNoPrefixOfLastUserAfterBack(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/secret%2F", "admin")
	f.Click("#list .key")
	f.Await("#text", "world domination")
	f.Click("#sign-out")
	f.Await("#ask-token[open]", "This node requires a token")

	entry := f.Eval("navigation.currentEntry.index")
	f.Run("history.back()")
	f.AwaitTrue(`navigation.currentEntry.index < ` + entry + ` && tokenDialog.open`)
	f.AwaitTrue(`location.hash === "" && browse.prefix.value === "" && !byID("to-keys").href.includes("secret")`)
}

func TestConsoleShowsKeyThatAnybodyMayRead(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	file, err := os.ReadFile(tokens.Path)
	must(t, err)
	must(t, os.WriteFile(tokens.Path, append(file, "anybody - read:users/\n"...), 0o600))
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path, "--partitions", "4"}})
	must(t, n.Put("users/1", "Ada"))

	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys//users%2F1")
	p.Await("#text", "Ada")
	p.Await("#verdict", "A cluster of 1 node")
	p.Await("#listed", "Click Token to sign in: this needs read:")
	p.AwaitTrue("!tokenDialog.open")

	p.Click("#change")
	p.Fill("[name=text]", "Eve")
	p.Click("[name=save]")
	p.Await("#told", "this needs write:users/1")
	p.Click("#token")
	signIn(p, tokens.ByName["admin"])
	p.Click("[name=save]")
	p.Await("#text", "Eve")
}

func TestConsoleRemovesDataOfRevokedToken(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, secretPlan, "reader")
	f.Await("#text", "world domination")
	f.Await("#list", "world domination")

	f.revoke("reader")
	f.Await("#ask-token[open]", "This node does not know that token")
	f.awaitGone("world domination")

	f.enter("users")
	f.Await("#listed", "it needs read:secret/")
	f.Await("#told", "it needs read:secret/plan")
	f.Await("#list", "café/")
	f.awaitGone("world domination")
}

func TestConsoleFollowsChangesAfterBetterToken(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/secret%2F", "users")
	f.Await("#listed", "it needs read:secret/")

	f.Click("#token")
	f.enter("reader")
	f.Await("#list", "world domination")
	for _, key := range []string{"first", "second"} {
		must(t, f.node.Put("secret/"+key, "v"))
		f.Await("#list", key)
	}
}

func TestConsoleKeepsEditWhenTokenChanges(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "#keys/users%2F/users%2F1", "reader")
	f.Await("#text", "Ada")
	f.StubConfirm(false)
	f.Click("#change")
	f.Fill("[name=text]", "Eve")
	f.Click("[name=save]")
	f.Await("#told", "it needs write:users/1")

	f.Click("#token")
	f.enter("admin")
	f.Await("#list", "Ada")
	f.Click("[name=save]")
	f.Await("#text", "Eve")
	f.AwaitTrue(`asked === ""`)
	harness.Verify(t, harness.Pairs{"secret/plan": "world domination", "users/1": "Eve"}, f.node)
}
