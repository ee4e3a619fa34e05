//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// These tests are about the console's second rule: it believes only a node that knows the cluster's state. The random
// test has the upstreams that are cut off, frozen or retired.

func TestConsoleBlamesOnlyDeadNodeBehindNginxWithTwoUpstreams(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "16")
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, startNginx(t, nodes[0].Address(), nodes[1].Address()))
	p.Await("#verdict", "Healthy")
	p.Run(recordBlame)

	nodes[0].Kill()
	p.Await("#more-health", "peer1 has been down for")
	p.Await("#place", "peer2")
	if blamed := p.Eval(`blamed.filter(name => name !== "peer1")`); blamed != "" {
		t.Errorf("the page has called %s down, but only peer1 is", blamed)
	}

	// The page cannot know whether the proxy's other node has died too, or the network behind the proxy.
	nodes[1].Kill()
	p.Await("#verdict", "No answer from 127.0.0.1")
	p.Await("#more-health", "cannot tell which node is down")
	p.AwaitTrue(peerStates + ` === "peer1 unknown,peer2 unknown,peer3 unknown"`) // peer1 may be back by now
	p.Await("#more-health", "Go to peer1")
	p.Await("#legend", "on nodes that were down")
	p.AwaitTrue(`getComputedStyle(document.querySelector("#peers tr:last-child .state span"), "::before").content.includes("?")`)
}

// A node that was wiped believes that it knows its cluster.
func TestConsoleWarnsOfUpstreamInAnotherCluster(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2, "--partitions", "4")
	wiped := harness.Start(t, "peer2", "--partitions", "4")
	p := chromium.OpenPage(t, startNginx(t, wiped.Address(), nodes[0].Address()))
	p.Await("#health.failing", "the nodes at this address are in different clusters")
	p.Await("#more-health", "peer2 has a problem")

	p.Run(`sizesSeen = new Set(); new MutationObserver(() => sizesSeen.add(byID("peers").rows.length)).observe(document.body, {subtree: true, childList: true})`)
	p.AwaitTrue("samples.length >= 2 + " + p.Eval("samples.length"))
	if got := p.Eval("[...sizesSeen]"); got != "2" {
		t.Errorf("the table has had %s nodes, want always the 2 of the larger cluster", got)
	}
}

func TestConsoleKeepsItsViewWhenOlderNodeAnswers(t *testing.T) {
	t.Parallel()
	var isOlder atomic.Bool
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isOlder.Load() && r.URL.Path == "/dht/overview" {
			r.URL.Path = "/dht/unknown"
		}
		forward.ServeHTTP(w, r)
	})
	f.Click("nav a")
	f.Await("#verdict", "Healthy")
	f.Run(recordBlame)

	isOlder.Store(true)
	f.Await("#verdict", "Not updated since")
	f.Await("#more-health", "older release")
	f.Await("#peers .primaries", "4")
	f.AwaitTrue(`blamed.length === 0 && document.body.matches(".stale") && !byID("health").matches(".failing")`)

	isOlder.Store(false)
	f.Await("#verdict", "Healthy")
}

// securedSpec returns the settings of nodes that have the tokens "admin" and "web", which may only read web/.
func securedSpec(t *testing.T) (harness.Spec, *harness.TokenFile) {
	t.Helper()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "web", "read:web/")
	args := []string{"--tokens", tokens.Path, "--secret", harness.Secret, "--partitions", "16"}
	return harness.Spec{Token: tokens.ByName["admin"], Args: args}, tokens
}

func signIn(p *chromium.Page, token string) {
	p.Fill("[name=token]", token)
	p.Click("#ask-token button")
}

func TestConsoleReportsUselessNodesToTokenForOnePrefix(t *testing.T) {
	t.Parallel()
	spec, tokens := securedSpec(t)
	spec.Durable = true
	nodes := harness.ClusterOf(t, 2, spec)
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, "http://"+nodes[1].Address()+"/ui")
	signIn(p, tokens.ByName["web"])
	p.Await("#verdict", "A cluster of 2 nodes")
	const nobodyIsUp = `!/\bup\b/.test(byID("peers").innerText)`

	must(t, nodes[1].Leave())
	p.Await("#health.failing", "peer2")
	p.Await("#more-health", "left")
	p.AwaitTrue(nobodyIsUp)

	spec.Name = "founder"
	founder := harness.NewNode(t, spec)
	port := harness.FreePort(t)
	founder.Launch(port, "--join", founder.ContactAt(port)+",absent:"+harness.DeadAddress(t))
	harness.AwaitUnready(t, founder, "waits")
	p.Navigate("http://" + founder.Address() + "/ui")
	signIn(p, tokens.ByName["web"])
	p.Await("#health.failing", "no key can be read or written")
	p.Await("#more-health", "waits")
	p.AwaitTrue(nobodyIsUp + ` || byID("all-nodes").className === "unread"`)
}

// The page's address is not the one that the node advertises, as with kubectl port-forward.
func TestConsoleLinksLastToNodeThatHasFallenSilent(t *testing.T) {
	t.Parallel()
	spec, tokens := securedSpec(t)
	nodes := harness.ClusterOf(t, 2, spec)
	p := chromium.OpenPage(t, fmt.Sprintf("http://127.0.0.1:%d/ui", nodes[0].Port))
	signIn(p, tokens.ByName["web"])
	p.Await("#verdict", "A cluster of 2 nodes")

	nodes[0].Kill()
	p.Await("#more-health a", "Go to peer2")
}

func TestConsoleDoesNotDenyHotKeysToTokenForMetrics(t *testing.T) {
	t.Parallel()
	f := newTokenFixture(t, "", "monitor")
	for range 30 {
		must(t, f.node.Put("users/1", "Ada"))
	}
	f.Await("#clients", "admin")
	f.Await("#hot-keys + p", "that you may read")
	f.awaitGone("users/1")
}

// Only the node of the hotter key has had earlier traffic.
func TestConsoleRanksHotKeysOfDifferentNodesWhenLoadBegins(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2, "--partitions", "4")
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, "http://"+nodes[0].Address()+"/ui")
	read := func(n *harness.Node, key string, times int) {
		lines := strings.Repeat(fmt.Sprintf("{\"op\":\"get\",\"key\":%q}\n", key), times)
		_, err := n.Do("POST", "/db", []byte(lines), "Content-Type", "application/x-ndjson")
		must(t, err)
	}
	read(nodes[0], "earlier", 1)
	p.AwaitTrue("samples.length >= 4 + " + p.Eval("samples.length")) // some seconds later

	read(nodes[1], "warm", 40)
	read(nodes[0], "hot", 60)
	const hotKeys = `Array.from(document.querySelectorAll("#hot-keys a"), link => link.textContent)`
	p.AwaitTrue(hotKeys + `.length === 2`)
	if got := p.Eval(hotKeys); got != "hot,warm" {
		t.Errorf("got the hot keys %s, want hot,warm", got)
	}
}

func TestConsoleLinksToNodesWithTheirOwnScheme(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	proxy := harness.NewUnstartedServer(t, httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()}))
	proxy.StartTLS()
	p := chromium.OpenPage(t, proxy.URL+"/ui", chromedp.IgnoreCertErrors)
	p.AwaitTrue(fmt.Sprintf(`document.querySelector("#peers a")?.href === "http://%s/ui"`, n.Address()))

	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	secure := harness.Start(t, "peer1", "--partitions", "4", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	p.Navigate("https://" + secure.Address() + "/ui")
	p.AwaitTrue(fmt.Sprintf(`document.querySelector("#peers a")?.href === "https://%s/ui"`, secure.Address()))
}

func TestConsoleKeepsNamesOnRingDistinct(t *testing.T) {
	t.Parallel()
	nodes := []*harness.Node{harness.Start(t, "dht-eu-central-1a-0", "--partitions", "4"), harness.Start(t, "dht-eu-central-1a-1"), harness.Start(t, "spare")}
	p := chromium.OpenPage(t, "http://"+harness.JoinAll(t, nodes)[0].Address()+"/ui")
	p.AwaitTrue(`Array.from(document.querySelectorAll("#ring text"), name => name.textContent).join() === "…l-1a-0,…l-1a-1,spare"`)

	for names, want := range map[string]string{
		"storage-1 storage-12":                                                "1,12",
		"dht-eu-central-1a-0 dht-eu-central-1b-0":                             "1a-0,1b-0",
		"dht-eu-west-1a-0 dht-eu-west-1a-1 dht-us-east-1a-0 dht-eu-east-1a-0": "ew1a0,ew1a1,ue1a0,ee1a0",
	} {
		if got := p.Eval(fmt.Sprintf(`shortNames(%q.split(" "))`, names)); got != want {
			t.Errorf("%s: got %s, want %s", names, got, want)
		}
	}
}
