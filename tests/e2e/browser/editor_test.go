//go:build e2e

package browser_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

const (
	hour = 3600 // seconds
	day  = 24 * hour
)

// editorFixture is a console that is connected to a single node.
type editorFixture struct {
	*chromium.Page
	t    *testing.T
	node *harness.Node
}

func newEditorFixture(t *testing.T) editorFixture {
	t.Helper()
	n := harness.Start(t, "peer1", "--partitions", "4")
	return editorFixture{chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys/"), t, n}
}

// write changes a key as another client would.
func (f editorFixture) write(method, key, value string, headers ...string) {
	f.t.Helper()
	_, err := f.node.Do(method, harness.KeyPath(key), []byte(value), headers...)
	must(f.t, err)
}

// open shows a key, and waits until its value has loaded.
func (f editorFixture) open(key string) {
	f.t.Helper()
	f.Run(fmt.Sprintf("location.hash = %q", "#keys//"+key))
	f.AwaitTrue(fmt.Sprintf(`opened === %q && !byID("reading").hidden`, key))
}

// expectSaved waits for the editor to close, and checks the key. wantTTL is in seconds, and 0 means no expiry.
func (f editorFixture) expectSaved(key, wantValue, wantType string, wantTTL int) {
	f.t.Helper()
	f.AwaitTrue("editor.hidden")
	resp, err := f.node.Do("GET", harness.KeyPath(key), nil)
	must(f.t, err)

	mediaType := resp.Header.Get("Content-Type")
	ttl, _ := strconv.Atoi(resp.Header.Get("DHT-TTL")) // absent without an expiry
	if resp.Body != wantValue || mediaType != wantType || ttl > wantTTL || ttl < wantTTL/2 {
		f.t.Errorf("%s: got %q of type %s with TTL %d, want %q of type %s with a TTL of about %d",
			key, resp.Body, mediaType, ttl, wantValue, wantType, wantTTL)
	}
}

// A renewal keeps the ETag, so the editor's If-Match does not detect it.
func TestConsoleKeepsTTLThatChangedDuringEdit(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	for _, c := range []struct {
		key, ttlAtOpen, ttlAtSave string
		want                      int
	}{
		{"extended", "1h", "1d", day},
		{"removed", "1h", "none", 0},
		{"added", "none", "1h", hour},
	} {
		f.write("PUT", c.key, "old", "Content-Type", "text/plain")
		f.write("PATCH", c.key, "", "DHT-TTL", c.ttlAtOpen)
		f.open(c.key)
		f.Click("#change")
		f.Fill("[name=text]", "new")

		f.write("PATCH", c.key, "", "DHT-TTL", c.ttlAtSave)
		f.Click("[name=save]")
		f.expectSaved(c.key, "new", "text/plain", c.want)
	}
}

func TestConsoleShowsRenewedTTLAndRemovesClearedTTL(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "k", "v", "Content-Type", "text/plain", "DHT-TTL", "1h")
	f.open("k")
	f.Await("#facts", "minutes")

	f.write("PATCH", "k", "", "DHT-TTL", "10h")
	f.Await("#facts", "10 hours")

	f.Click("#change")
	f.AwaitTrue(`editor.ttl.value === "about 10h"`)
	f.Fill("[name=type]", "application/x-www-form-urlencoded")
	f.Click("[name=save]")
	f.Await("#told", "Nodes do not store this content type")
	f.Fill("[name=type]", "text/plain")
	f.Fill("[name=ttl]", "")
	f.Click("[name=save]")
	f.expectSaved("k", "v", "text/plain", 0)
}

func TestConsoleWritesOnlyEditedFields(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	edit := func(key string) {
		f.write("PUT", key, "old", "Content-Type", "text/plain", "DHT-TTL", "1h")
		f.open(key)
		f.Click("#change")
	}
	overwrite := func() {
		f.Click("[name=save]")
		f.Await("#told", "Your change was not made")
		f.Click("[name=replace]")
	}

	edit("text")
	f.Fill("[name=text]", "mine")
	f.write("PUT", "text", "theirs", "Content-Type", "text/csv", "DHT-TTL", "1d")
	overwrite()
	f.expectSaved("text", "mine", "text/plain", day) // their type does not describe this text

	edit("ttl")
	f.Fill("[name=ttl]", "1d")
	f.write("PUT", "ttl", "theirs", "Content-Type", "text/csv")
	overwrite()
	f.expectSaved("ttl", "theirs", "text/csv", day)

	// A deleted key has no expiry to keep, so it gets the TTL that the editor shows.
	edit("deleted")
	f.Fill("[name=text]", "mine")
	f.write("DELETE", "deleted", "")
	overwrite()
	f.expectSaved("deleted", "mine", "text/plain", hour)

	// The console guesses an image type from these first bytes, but must not store its guess.
	f.write("PUT", "untyped", "GIF8 is a voucher code")
	f.open("untyped")
	f.Click("#change")
	f.Fill("[name=text]", "mine")
	f.Click("[name=save]")
	f.expectSaved("untyped", "mine", "application/octet-stream", 0)
}

func TestConsoleDetectsConflictWhenRefreshEndsDuringEdit(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "k", "old")
	f.open("k")

	// The open editor suspends automatic refreshes. The script then reopens it while a refresh is in flight.
	f.Click("#change")
	f.write("PUT", "k", "theirs")
	f.Run(`editor.hidden = true; showValue().then(() => editor.save.click()); edit(); editor.text.value = "mine"`)

	f.Await("#told", "Your change was not made")
	harness.Verify(t, harness.Pairs{"k": "theirs"}, f.node)
}

// startGzipProxy returns the URL of a proxy that compresses values. It either sends the compressed size as
// Content-Length, or omits that header, as nginx does.
func startGzipProxy(t *testing.T, n *harness.Node, sendsLength bool) string {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.StatusCode != http.StatusOK || !strings.HasPrefix(resp.Request.URL.Path, "/db/") {
			return nil
		}

		var compressed bytes.Buffer
		writer := gzip.NewWriter(&compressed)
		_, err := io.Copy(writer, resp.Body)
		err = errors.Join(err, writer.Close(), resp.Body.Close())

		resp.Body = io.NopCloser(&compressed)
		resp.Header.Set("Content-Encoding", "gzip")
		resp.Header.Set("ETag", "W/"+resp.Header.Get("ETag"))
		resp.Header.Set("Content-Length", strconv.Itoa(compressed.Len()))
		if !sendsLength {
			resp.Header.Del("Content-Length")
			resp.Header.Set("Transfer-Encoding", "chunked")
		}
		return err
	}
	return harness.NewServer(t, proxy).URL
}

func TestConsoleEditsValueBehindCompressingProxy(t *testing.T) {
	t.Parallel()
	for name, sendsLength := range map[string]bool{"no length": false, "compressed length": true} {
		t.Run(name, func(t *testing.T) {
			n := harness.Start(t, "peer1", "--partitions", "4")
			f := editorFixture{chromium.OpenPage(t, startGzipProxy(t, n, sendsLength)+"/ui#keys/"), t, n}
			f.write("PUT", "small", `{"name":"Ada"}`, "Content-Type", "application/json")
			f.write("PUT", "large", strings.Repeat("a line of text\n", 500_000))

			f.open("small")
			f.Await("#facts", "Size\n14 B")
			f.AwaitTrue(`byID("cut").hidden && document.querySelector("#row-small .size")?.textContent === "14 B"`)
			f.Click("#change")
			f.Fill("[name=text]", `{"name": "Eve"}`)
			f.Click("[name=save]")
			f.expectSaved("small", `{"name":"Eve"}`, "application/json", 0)

			// Saving the loaded part of a large value would truncate it.
			f.open("large")
			f.Await("#facts", "Size\n7.2 MiB")
			f.AwaitTrue(`!byID("cut").hidden`)
			f.Click("#change")
			f.AwaitTrue("editor.text.disabled")
		})
	}
}

// chooseFile puts a file with the given content and media type into the editor.
func (f editorFixture) chooseFile(content, mediaType string) {
	f.t.Helper()
	f.Run(fmt.Sprintf(`{
		const files = new DataTransfer()
		files.items.add(new File([%q], "upload", {type: %q}))
		editor.file.files = files.files
		editor.file.dispatchEvent(new Event("change"))
	}`, content, mediaType))
}

func TestConsoleSavesLatestOfFileAndTextWithStoredType(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	for _, key := range []string{"file", "text"} {
		f.write("PUT", key, "old", "Content-Type", "text/csv")
		f.open(key)
		f.Click("#change")
		f.chooseFile("file", "application/vnd.ms-excel")
		if key == "text" {
			f.Fill("[name=text]", "text")
		}
		f.Click("[name=save]")
		f.expectSaved(key, key, "text/csv", 0)
	}
}

func TestConsoleChangesOnlyTTLOfBinaryValue(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "k", "\x00no picture", "Content-Type", "image/png")
	f.open("k")
	f.Await("#text", "00 6e 6f 20") // the bytes, because the browser cannot draw them

	f.Click("#change")
	f.Fill("[name=ttl]", "1h")
	f.StubConfirm(false)
	f.Run(`location.hash = "#keys/"`)
	f.AwaitTrue(`asked.startsWith("Discard your unsaved") && location.hash === "#keys//k"`)
	f.Click("[name=save]")
	f.expectSaved("k", "\x00no picture", "image/png", hour)
}

func TestConsoleCreatesKeyInFolderWithInvisibleCharacter(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.Run(`location.hash = "#keys/a%09b%2F/"`)
	f.AwaitTrue(`!editor.hidden && editor.key.value === "a%09b/"`)

	f.Fill("#editor [name=key]", "..")
	f.Click("[name=save]")
	f.Await("#told", "Browsers cannot request this key")

	f.Fill("#editor [name=key]", "a%09b/100%25")
	f.Fill("[name=text]", "new")
	f.Click("[name=save]")
	f.Await("#text", "new")
	harness.Verify(t, harness.Pairs{"a\tb/100%25": "new"}, f.node)
}

func TestConsoleTellsApartKeysThatDifferInSpaces(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	for _, key := range []string{" a b", "a  b", "a b", "a b ", "a%20%20b", "a%2Fb", "a\u00a0b"} {
		f.write("PUT", key, "v")
	}
	f.AwaitTrue(`Array.from(list.querySelectorAll("a"), link => link.innerText).join() === "%20a b,a%20%20b,a b,a b%20,a%2520%2520b,a%2Fb,a%C2%A0b"`)
	f.open("a%20b%20")
	f.Await("#key", "a b%20")
}

func TestConsoleFindsKeyWithSpaceAfterFieldHasShownItsCode(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	f.write("PUT", "my key", "v")
	f.Run(`location.hash = "#keys/my%20"`)
	f.AwaitTrue(`browse.prefix.value === "my%20"`)
	for _, typed := range []string{"k", "ke", "key"} {
		f.Run(fmt.Sprintf(`browse.prefix.value = "my%%20%s"; browse.requestSubmit()`, typed))
		f.AwaitTrue(fmt.Sprintf(`listed === "my%%20%s" && `, typed) + listRows + `.endsWith("mykey")`)
	}
}

// OpenPage fails the test if the page throws.
func TestConsoleExplainsLinkToKeyOfDots(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	p := chromium.OpenPage(t, "http://"+n.Address()+"/ui#keys//..")
	for _, key := range []string{"first", "second"} {
		must(t, n.Put(key, "v"))
		p.Await("#list", key)
	}
	p.Await("#told", "Browsers cannot request this key")
}

func TestConsoleUpdatesFocusedPrefixFieldAfterBack(t *testing.T) {
	t.Parallel()
	f := newEditorFixture(t)
	for _, folder := range []string{"a", "b"} {
		f.Run(fmt.Sprintf(`location.hash = "#keys/%s%%2F"`, folder))
		f.AwaitTrue(fmt.Sprintf(`browse.prefix.value === "%s/"`, folder))
	}
	f.Run("browse.prefix.focus(); history.back()")
	f.AwaitTrue(`listed === "a%2F" && browse.prefix.value === "a/"`)
}
