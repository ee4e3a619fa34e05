//go:build e2e

package sdk_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// watchPage opens an EventSource, which reconnects by itself, and posts each event back to the test, in order.
const watchPage = `<!DOCTYPE html><script>
let sent = Promise.resolve()
new EventSource("/db?watch&prefix=config/").onmessage = event => {
	sent = sent.then(() => fetch("/report", {method: "POST", body: event.data}))
}
</script>`

// driverPage is a driver for the JavaScript client. It may connect only to its own origin and the addresses in %s.
const driverPage = `<!DOCTYPE html><meta http-equiv="Content-Security-Policy" content="connect-src 'self' %s">
<script type="module">
import { Table } from "/client/dht.js"
import { answer } from "/driver.mjs"
let sent = Promise.resolve()
globalThis.say = line => answer(Table, line, result => {
	sent = sent.then(() => fetch("/report", {method: "POST", body: JSON.stringify(result)}))
})
</script>`

// balancer is a load balancer in front of several nodes. It also serves the test pages.
type balancer struct {
	node         atomic.Pointer[harness.Node] // the current backend
	fallback     *harness.Node                // the backend after the first failed request; nil: none
	onDriverLine func(line []byte)            // receives the output of driverPage
	directNodes  []string                     // addresses that driverPage may connect to

	mu           sync.Mutex
	events       []string // from watchPage
	lastEventIDs []string // of each proxied request
}

// ServeHTTP implements http.Handler.
func (b *balancer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/page":
		fmt.Fprint(w, watchPage)
	case "/driver":
		fmt.Fprintf(w, driverPage, strings.Join(b.directNodes, " "))
	case "/driver.mjs":
		http.ServeFile(w, r, "testdata/driver.mjs")
	case "/report":
		event, _ := io.ReadAll(r.Body)
		if b.onDriverLine != nil {
			b.onDriverLine(event)
			return
		}
		b.mu.Lock()
		b.events = append(b.events, string(event))
		b.mu.Unlock()
	default:
		b.mu.Lock()
		b.lastEventIDs = append(b.lastEventIDs, r.Header.Get("Last-Event-ID"))
		b.mu.Unlock()

		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: b.node.Load().Address()})
		if b.fallback != nil {
			proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) {
				b.node.Store(b.fallback)
				w.WriteHeader(http.StatusBadGateway)
			}
		}
		proxy.ServeHTTP(w, r)
	}
}

// await waits until the page has received an event with this text, and returns all events so far.
func (b *balancer) await(t *testing.T, text string) (events []string) {
	t.Helper()
	harness.Await(t, time.Minute, "the page receives "+text, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		events = slices.Clone(b.events)
		if !strings.Contains(strings.Join(events, "\n"), text) {
			return fmt.Errorf("it received %q, after requests with the ids %q", events, b.lastEventIDs)
		}
		return nil
	})
	return events
}

// openDriver opens driverPage, which b serves at this URL.
func (b *balancer) openDriver(t *testing.T, url string) *driver {
	t.Helper()
	d := new(driver)
	b.onDriverLine = d.deliver
	p := chromium.OpenPage(t, url+"/driver")
	d.send = func(line []byte) error {
		p.Do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf("say(%s); undefined", line)))
		return nil
	}
	return d
}

// A browser opens at most six connections per host. Calls must still progress when a page has more watches and lock
// waiters than that.
func TestBrowserSDKMakesProgressDespiteSixConnectionLimit(t *testing.T) {
	t.Parallel()
	var front balancer
	front.node.Store(harness.Start(t, "peer1", "--partitions", "4"))
	address := harness.NewServer(t, &front)
	d, dst := front.openDriver(t, address.URL), target{Nodes: []string{}}

	holder := d.start(t, dst, "lock", args{"key": "lock"})
	holder.next(t)
	var watches []*call
	for i := range 7 {
		d.start(t, dst, "count-under-lock", args{"key": "lock", "prefix": "counter"})
		watches = append(watches, d.start(t, dst, "follow", args{"prefix": "counter"}))
		watches[i].await(t, "{}")
	}
	d.expect(t, dst, "unlock", args{"id": holder.id}, "")
	for _, watch := range watches {
		awaitCounter(t, watch, 7)
	}
}

// TestBrowserWatchResumesAfterKill kills the node that a page's EventSource is connected to. The browser
// reconnects to another node and resumes from its Last-Event-ID.
func TestBrowserWatchResumesAfterKill(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "8")
	harness.AwaitSettled(t, nodes)
	must(t, nodes[1].Put("config/colour", "red"))
	var front balancer
	front.node.Store(nodes[0])
	address := harness.NewServer(t, &front)
	chromium.OpenPage(t, address.URL+"/page")
	front.await(t, `"value":"red"`)
	front.await(t, `"event":"synced"`)
	must(t, nodes[1].Put("config/colour", "green"))
	front.await(t, `"value":"green"`)

	nodes[0].Kill()
	front.node.Store(nodes[1])
	must(t, nodes[2].Put("config/colour", "blue"))
	events := front.await(t, `"value":"blue"`)
	if all := strings.Join(events, "\n"); strings.Count(all, `"event":"reset"`) != 1 || strings.Count(all, `"red"`) != 1 {
		t.Errorf("the watch started over: the page received\n%s", all)
	}
	front.mu.Lock()
	defer front.mu.Unlock()
	if last := front.lastEventIDs[len(front.lastEventIDs)-1]; last == "" || !strings.Contains(strings.Join(events, "\n"), last) {
		t.Errorf("the browser came back with the id %q", last)
	}
}

// TestBrowserSDKFailsOver increments a counter under a lock from a page, and kills the node that the page uses.
func TestBrowserSDKFailsOver(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		nodes int // that the page connects to directly; 0: it uses the load balancer that served it
	}{{"behind one address", 0}, {"that the page names", 2}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var front balancer
			address := harness.NewServer(t, &front)
			nodes := harness.DurableCluster(t, 3, "--partitions", "8", "--allow-origin", address.URL)
			harness.AwaitSettled(t, nodes)
			front.node.Store(nodes[0])
			front.fallback = nodes[1]
			front.directNodes = harness.Addresses(nodes[:c.nodes])
			dst := target{Nodes: append([]string{}, front.directNodes...)}

			d := front.openDriver(t, address.URL)
			watch := d.start(t, dst, "follow", args{"prefix": "counter"})
			incrementUnderLock(t, d, dst, 1)
			nodes[0].Kill()
			incrementUnderLock(t, d, dst, 2)
			awaitCounter(t, watch, 2)
		})
	}
}

// A cross-origin page cannot read the feature level from /dht/ring, but must still retry a write safely after a lost
// response.
func TestBrowserSDKRetriesAcrossOrigins(t *testing.T) {
	t.Parallel()
	var front balancer
	address := harness.NewServer(t, &front)
	n := harness.Start(t, "peer1", "--partitions", "4", "--allow-origin", address.URL)
	dst, lose := loseResponse(t, n)
	front.node.Store(n)
	front.directNodes = dst.Nodes
	d := front.openDriver(t, address.URL)

	lose.Store(false)
	d.expect(t, dst, "add", args{"key": "a", "by": 5}, "5")
	lose.Store(true)
	d.expect(t, dst, "add", args{"key": "a", "by": 5}, "10")
	lose.Store(true)
	d.expect(t, dst, "transfer", args{"key": "a", "to": "b", "by": 10}, "null")
	d.expect(t, dst, "add", args{"key": "b", "by": 1}, "11")
}

// TestBrowserWatchRetriesAfterQuorumLoss opens a page during quorum loss, so the watch fails with 503. The
// browser must keep retrying.
func TestBrowserWatchRetriesAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "8")
	harness.AwaitSettled(t, nodes)
	must(t, nodes[0].Put("config/colour", "red"))
	nodes[1].Kill()
	nodes[2].Kill()
	var front balancer
	front.node.Store(nodes[0])
	address := harness.NewServer(t, &front)
	chromium.OpenPage(t, address.URL+"/page")
	front.await(t, `"status":503`)
	nodes[1].Restart()
	nodes[2].Restart()
	front.await(t, `"value":"red"`)
}

// If a reused connection breaks before any response, a browser sends the request again by itself.
func TestBrowserResendingWriteDoesNotUndoLaterWrite(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	var front balancer
	front.node.Store(n)
	var breaksNext atomic.Bool
	address := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && strings.HasPrefix(r.URL.Path, "/db") && breaksNext.Swap(false) {
			front.ServeHTTP(httptest.NewRecorder(), r)
			_ = n.Put("k", "later") // a failure shows in the key's value
			panic(http.ErrAbortHandler)
		}
		front.ServeHTTP(w, r)
	}))
	d, dst := front.openDriver(t, address.URL), target{Nodes: []string{}}

	for _, test := range []struct {
		call string
		with args
	}{
		{"put", args{"key": "k", "value": "earlier"}},
		{"delete", args{"key": "k"}},
		{"batch", args{"operations": []args{{"op": "put", "key": "k", "value": "earlier"}}}},
		{"batch", args{"operations": []args{{"op": "delete", "key": "k"}}}},
	} {
		breaksNext.Store(true)
		_, end := d.do(t, dst, test.call, test.with)
		if got, _, err := n.Get("k"); end != "" || got != "later" {
			t.Errorf("%v has ended with %q, and left %q, %v, want no error and the later write", test, end, got, err)
		}
	}
}

// A page sends each write of a batch by itself. That must change neither the results, nor the order for one key.
func TestBrowserBatchReturnsEachResultInOrder(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	var front balancer
	front.node.Store(n)
	d, dst := front.openDriver(t, harness.NewServer(t, &front).URL), target{Nodes: []string{}}

	large := strings.Repeat("v", 2<<20) // too large for a transaction
	results, end := d.do(t, dst, "failed-batch", args{"operations": []args{
		{"op": "add", "key": "sum", "by": 2},
		{"op": "add", "key": "sum", "by": 3},
		{"op": "add", "key": "sum", "by": 1, "max": 5},
		{"op": "put", "key": "large", "value": large},
		{"op": "put", "key": "..", "value": "dots"},
		{"op": "get", "key": ".."},
		{"op": "add", "key": "large"},
		{"op": "put", "key": "sum", "value": "0", "absent": true},
		{"op": "delete", "key": "missing"},
		{"op": "delete", "key": ".."},
	}})
	const want = `[2,5,"CheckFailed",V,V,{"key":"..","value":"dots","version":V,"ttl":null},"TableError","ConditionFailed",false,true]`
	if got := regexp.MustCompile(`\d{9,}`).ReplaceAllString(results, "V"); got != want || !strings.HasPrefix(end, "Unknown") {
		t.Errorf("got %s and the error %q, want %s and Unknown", got, end, want)
	}
	harness.VerifyValues(t, harness.Pairs{"sum": "5", "large": large}, n)
}
