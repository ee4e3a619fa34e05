//go:build e2e && linux

package browser_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestConsoleKeepsItsRulesUnderRandomFaults lets a user work behind nginx, while requests get lost, tokens are revoked
// and nodes die, freeze, leave or are cut off. Each round has every kind of step once, in random order. After each step it
// checks the rules in httpapi/ui/page.go:
//
//  1. While reads fail, the list and the value are current or marked. Afterwards they equal what the API returns.
//  2. The page has called only those nodes down that a node without a fault has reported as down.
//  3. Each write that reached a node was confirmed with its token, and the outcome on the screen is true.
func TestConsoleKeepsItsRulesUnderRandomFaults(t *testing.T) {
	t.Parallel()
	s := newShift(t, soak.Seed(t))
	steps := map[string]func(){
		"save": s.save, "cancel an edit": s.cancelEdit, "delete": s.delete, "decline a delete": s.declineDelete,
		"write with a revoked token": s.writeWithRevokedToken, "change the token": s.changeToken,
		"lose reads": s.loseReads, "lose everything": s.loseEverything, "kill or restart a node": s.killOrRestart,
		"open a key beside another list": s.openBesideOtherList,

		"cut a node off": s.cutOff, "freeze a node": s.freeze, "retire a node": s.retire, "use a wrong secret": s.useWrongSecret,
	}
	names := slices.Sorted(maps.Keys(steps))

	for range soak.Size(1, 5) {
		s.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		for _, name := range names {
			t.Logf("%s, with %s open beside %s", name, s.opened, s.listed)
			begun := time.Now()
			steps[name]()
			s.checkScreen(false)
			s.checkBlame(begun)
			s.checkStored()
			if t.Failed() {
				return
			}

			s.open(s.pickFolder(), s.pickFolder())
		}
	}
}

// shift is an operator's time at the console of three nodes.
type shift struct {
	tokenFixture
	rand    *rand.Rand
	network *lossyNetwork
	links   *faultinject.Network // between the nodes
	args    []string             // of each node
	nodes   []*harness.Node
	dead    *harness.Node // nil if all nodes run

	stored         harness.Pairs // what the cluster must have
	values, logins int           // how many have been made up
	token          string        // the name of the page's token
	listed, opened string
}

func newShift(t *testing.T, seed uint64) *shift {
	t.Helper()
	spec, tokens := securedSpec(t)
	spec.Durable = true
	s := &shift{rand: rand.New(rand.NewPCG(seed, 0)), links: faultinject.NewNetwork(), args: spec.Args, stored: harness.Pairs{}}
	s.links.Opaque = true // the secret encrypts them
	t.Cleanup(s.links.Close)
	for i := range 3 {
		spec.Name, spec.Advertise = fmt.Sprint("peer", i+1), fmt.Sprint("127.0.0.1:", harness.FreePort(t))
		proxy := s.links.NewProxy(spec.Name, spec.Advertise)
		spec.Start = func(line, env []string, log *os.File) (*harness.Process, error) {
			process, err := harness.StartProcess(line, env, log)
			if err == nil {
				proxy.SetPID(process.PID())
			}
			return process, err
		}
		n := harness.StartSpec(t, spec)
		must(t, proxy.Serve(n.Address()))
		s.nodes = append(s.nodes, n)
	}
	harness.AwaitAllVoters(t, harness.JoinAll(t, s.nodes))
	s.network = &lossyNetwork{t: t, rand: rand.New(rand.NewPCG(seed, 1)), confirmed: map[write]bool{}, reportedDown: map[string]time.Time{}}
	harness.AwaitSettled(t, s.nodes)

	var upstreams []string
	for _, n := range s.nodes {
		upstreams = append(upstreams, startRelay(t, n, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
			s.network.carry(n, w, r, forward)
		}))
	}
	s.tokenFixture = tokenFixture{chromium.OpenPage(t, startNginx(t, upstreams...)), t, s.nodes[0], tokens}
	s.Do(chromedp.EmulateViewport(1366, 1000)) // only rows on the screen get their values
	s.Run(recordBlame)
	s.Await("#ask-token[open]", "requires a token")
	s.signIn(s.newToken())
	s.open("a/", "a/")
	return s
}

// Steps

func (s *shift) save() {
	value := s.edit()
	s.confirm(value, "[name=save]")
}

func (s *shift) cancelEdit() {
	s.edit()
	s.press("[name=cancel]")
}

func (s *shift) delete() {
	s.StubConfirm(true)
	s.confirm("", "#delete")
}

func (s *shift) declineDelete() {
	s.StubConfirm(false)
	s.press("#delete")
}

// writeWithRevokedToken presses Save or Delete just as the token has become invalid, gives up, and signs in again.
func (s *shift) writeWithRevokedToken() {
	s.StubConfirm(true)
	button, value := "#delete", ""
	if s.rand.IntN(2) == 0 {
		button, value = "[name=save]", s.edit()
	}

	// Revoking the real token would let a poll notice it first.
	const revoked = "revoked"
	s.network.confirm(write{s.opened, value, revoked})
	s.Run(fmt.Sprintf(`sessionStorage.setItem("token", %q); document.querySelector(%q).click()`, revoked, button))
	s.Await("#ask-token[open]", "does not know that token")
	s.press("#keep-token")
	if value != "" {
		s.AwaitTrue("!editor.cancel.disabled")
		s.press("[name=cancel]")
	} else {
		s.Await("#notices", "Nothing was changed")
		s.press("#notices p:not([hidden]) button")
	}

	s.press("#token")
	s.signIn("admin")
}

// changeToken revokes the page's token, or replaces the admin's.
func (s *shift) changeToken() {
	next := s.newToken()
	if s.token == "admin" {
		s.press("#token")
	} else {
		s.revoke(s.token)
		s.Await("#ask-token[open]", "does not know that token")
	}
	s.signIn(next)
}

func (s *shift) loseReads() {
	s.network.lose(1, isReadOfKeys)
	s.writeElsewhere()
	s.checkScreen(true)
	s.network.lose(0, nil)
}

func (s *shift) loseEverything() {
	s.network.lose(1, func(*http.Request) bool { return true })
	s.writeElsewhere()
	s.Await("#verdict", "No answer")
	s.checkScreen(true)
	s.network.lose(0, nil)
	s.AwaitTrue(`!byID("verdict").textContent.includes("No answer")`)
}

func (s *shift) killOrRestart() {
	if s.dead != nil {
		s.dead.Restart()
		s.dead = nil
		s.awaitAllUp()
		return
	}

	s.dead = s.nodes[s.rand.IntN(len(s.nodes))]
	s.dead.Kill()
	s.node = harness.Without(s.nodes, s.dead)[0]
	s.AwaitTrue(fmt.Sprintf(`%s.includes("%s down")`, peerStates, s.dead.Name))
	s.writeElsewhere()
}

// openBesideOtherList uses a token that may not read the common prefix of the list and the key.
func (s *shift) openBesideOtherList() {
	if s.token == "admin" {
		s.changeToken()
	}
	s.open("a/", "b/")
	for range 2 { // the first change may show just because the view is new
		s.writeElsewhere()
		s.checkScreen(false)
	}
}

func (s *shift) cutOff() {
	n := s.pickFaulty()
	proxyToIt := strings.TrimSuffix(startNginx(s.t, n.Address()), "/ui")
	s.links.Set(faultinject.Rule{Cut: true}, faultinject.RoutesBetween([]string{n.Name}, harness.Names(s.nodes))...)
	s.checkSteady(n, "may itself be cut off")
	if advice := s.Eval(`byID("health").textContent`); strings.Contains(advice, "raft recover") {
		s.t.Errorf("the cluster has a quorum, but the page advises a recovery: %s", advice)
	}

	// Behind a proxy, the user cannot tell which node responds, so the warning must name it.
	r := harness.Shell(s.t, `DHT_TOKEN="$1" "$0" status --addr "$2"`, s.tokens.ByName["admin"], proxyToIt)
	if text := strings.Join(strings.Fields(r.Stdout), " "); !strings.Contains(text, n.Name+" cannot reach") || !strings.Contains(text, "may itself be cut off") {
		s.t.Errorf("dht status printed %q and %q, want a warning that %s may be cut off", r.Stdout, r.Stderr, n.Name)
	}
	s.links.Heal()
	s.awaitAllUp()
}

func (s *shift) freeze() {
	n := s.pickFaulty()
	must(s.t, n.Freeze())
	s.checkSteady(n, "")
	must(s.t, n.Thaw())
	s.awaitAllUp()
}

func (s *shift) retire() {
	n := s.pickFaulty()
	must(s.t, n.Leave())
	s.checkSteady(n, "has left")
	must(s.t, n.Join(s.node.Contact()))
	s.awaitAllUp()
}

func (s *shift) useWrongSecret() {
	n := s.pickFaulty()
	n.Kill()
	n.SetArgs(strings.Split(strings.Replace(strings.Join(s.args, "\n"), harness.Secret, harness.Secret+"0", 1), "\n")...)
	n.Launch(n.Port)
	s.checkSteady(n, "wrong cluster secret")
	n.Kill()
	n.SetArgs(s.args...)
	n.Restart()
	s.awaitAllUp()
}

// Actions

// pickFaulty returns a node of the whole cluster for the next fault, and leaves the page with a token for a prefix.
func (s *shift) pickFaulty() *harness.Node {
	if s.dead != nil {
		s.killOrRestart()
	}
	if s.token == "admin" {
		s.changeToken()
	}
	n := s.nodes[s.rand.IntN(len(s.nodes))]
	s.node = harness.Without(s.nodes, n)[0]
	s.network.faulty.Store(n)
	return n
}

func (s *shift) awaitAllUp() {
	harness.AwaitSettled(s.t, s.nodes)
	harness.AwaitAllVoters(s.t, s.nodes)
	s.AwaitTrue(peerStates + `.match(/peer\d up/g)?.length === 3 && !byID("more-health").textContent.includes("has a problem")`)
	s.network.faulty.Store(nil)
}

func (s *shift) pickFolder() string { return []string{"a/", "b/"}[s.rand.IntN(2)] }

func (s *shift) newValue() string {
	s.values++
	return fmt.Sprint("value", s.values)
}

// press clicks without the pointer, because the health above a button may change its height at any time.
func (s *shift) press(button string) {
	s.Run(fmt.Sprintf("document.querySelector(%q).click()", button))
}

// newToken adds a token for both folders, and waits until the running nodes know it.
func (s *shift) newToken() string {
	s.logins++
	name := fmt.Sprint("app", s.logins)
	s.tokens.Add(s.t, name, "read:a/", "write:a/", "read:b/", "write:b/")
	for _, n := range harness.Without(s.nodes, s.dead) {
		c := harness.NewClient(n.Address())
		c.Token = s.tokens.ByName[name]
		harness.Await(s.t, time.Minute, n.Name+" knows the token", func() error { _, err := c.Peers(); return err })
		c.Close()
	}
	return name
}

func (s *shift) signIn(name string) {
	s.token = name
	s.enter(name)
}

// open lists a folder, and opens a key that has a value.
func (s *shift) open(listed, folderOfKey string) {
	s.listed = listed
	s.opened = fmt.Sprint(folderOfKey, s.rand.IntN(3))
	if s.stored[s.opened] == "" {
		s.put(s.opened)
	}
	s.Run(fmt.Sprintf(`location.hash = "#keys/%s/%s"`, url.QueryEscape(s.listed), url.QueryEscape(s.opened)))
	s.checkScreen(false)
}

// put writes a key as another client would.
func (s *shift) put(key string) {
	s.stored[key] = s.newValue()
	harness.Await(s.t, time.Minute, "write "+key, func() error { return s.node.Put(key, s.stored[key]) })
}

// writeElsewhere changes the opened key and the list, as another client would.
func (s *shift) writeElsewhere() {
	s.put(s.opened)
	s.put(fmt.Sprint(s.listed, s.rand.IntN(6)))
}

// edit types a new value, and returns it.
func (s *shift) edit() string {
	value := s.newValue()
	s.press("#change")
	s.Fill("[name=text]", value)
	return value
}

// confirm presses the button that saves a value, or deletes the key if the value is "". Meanwhile, requests get lost, and
// another client may be faster. It notes the outcome that the page shows, for checkStored.
func (s *shift) confirm(value, button string) {
	s.network.confirm(write{s.opened, value, s.tokens.ByName[s.token]})
	isOvertaken := value != "" && s.rand.IntN(3) == 0
	if isOvertaken {
		s.put(s.opened)
	}
	s.network.lose([]float64{0, 0.3, 0.6}[s.rand.IntN(3)], isWrite)
	s.press(button)
	s.AwaitTrue(`!isChanging && (` + inView("#done") + ` || ` + inView("#told") + `)`)
	s.network.lose(0, nil)

	outcome := s.Eval(`byID("done").textContent || byID("told").textContent`)
	s.t.Log(outcome)
	switch {
	case strings.HasPrefix(outcome, "Saved") || strings.HasPrefix(outcome, "Deleted"):
		if isOvertaken {
			s.t.Errorf("the page has replaced a value that the user has not seen: %s", outcome)
		}
		s.stored[s.opened] = value
		maps.DeleteFunc(s.stored, func(_, value string) bool { return value == "" })
		return
	case strings.Contains(outcome, "may have been saved"):
		s.put(s.opened) // the write names a version, so it cannot follow this one
	}
	s.press("[name=cancel]")
}

// Checks

// checkScreen waits until the list and the value are what the cluster has. With mayBeMarked, a mark will do instead.
func (s *shift) checkScreen(mayBeMarked bool) {
	s.t.Helper()
	var rows []string
	for _, key := range slices.Sorted(maps.Keys(s.stored)) {
		if name, ok := strings.CutPrefix(key, s.listed); ok {
			rows = append(rows, name+"="+s.stored[key])
		}
	}

	const shownRows = `Array.from(list.querySelectorAll("tr:has(.key)"), row => row.cells[0].textContent + "=" + row.cells[1].textContent).join()`
	const shownValue = `(byID("reading").hidden ? "" : byID("text").textContent)`
	for mark, isCurrent := range map[string]string{
		"#list-age":  fmt.Sprintf("%s === %q", shownRows, strings.Join(rows, ",")),
		"#value-age": fmt.Sprintf(`byID("key").textContent === %q && %s === %q`, s.opened, shownValue, s.stored[s.opened]),
	} {
		if mayBeMarked {
			s.AwaitTrue(isCurrent + " || " + inView(mark))
		} else {
			s.AwaitTrue(fmt.Sprintf(`%s && !document.querySelector(%q)?.textContent`, isCurrent, mark))
		}
	}
}

// checkSteady checks that the page shows the view of the two good nodes while nginx goes round all three, first with a token
// for a prefix and then with a full one. problem is what the page must say about the faulty node, if that responds.
func (s *shift) checkSteady(faulty *harness.Node, problem string) {
	s.t.Helper()
	good := strings.Join(harness.Names(harness.Without(s.nodes, faulty)), ",")
	isRight := fmt.Sprintf(`/^(Healthy|Degraded|A cluster of)/.test(byID("verdict").textContent) && !byID("place").textContent.includes(%q) &&
		%s.match(/peer\d(?= (?!down))/g)?.sort().join() === %q`, faulty.Name, peerStates, good)

	for i := range 2 {
		if i > 0 {
			s.press("#token")
			s.signIn("admin")
		}
		s.AwaitTrue(isRight)
		s.Run(`wrong = ""; watcher = new MutationObserver(() => { if (!(` + isRight + `)) wrong ||= byID("verdict").textContent + ": " + ` + peerStates + ` })
			watcher.observe(document.body, {subtree: true, childList: true})`)
		enough := s.network.healthChecks.Load() + int64(len(s.nodes)) + 1
		s.writeElsewhere()
		s.checkScreen(false)
		harness.Await(s.t, time.Minute, "the page asks each node", func() error {
			if left := enough - s.network.healthChecks.Load(); left > 0 {
				return fmt.Errorf("%d requests are missing", left)
			}
			return nil
		})
		if wrong := s.Eval(`(watcher.disconnect(), wrong)`); wrong != "" {
			s.t.Fatalf("only %s has a fault, but the page has shown %s to the token %s", faulty.Name, wrong, s.token)
		}
		s.Await("#more-health", problem)
	}
}

// checkBlame compares the nodes that the page has begun to call down during a step with what the nodes have reported.
func (s *shift) checkBlame(begun time.Time) {
	s.t.Helper()
	const longestCheck = 30 * time.Second // from a response until the page has drawn it
	for name := range strings.FieldsSeq(s.Eval(`blamed.splice(0).join(" ")`)) {
		if !s.network.hasReportedDown(name, begun.Add(-longestCheck)) {
			s.t.Errorf("the page has called %s down, but no node has reported that", name)
		}
	}
}

func (s *shift) checkStored() {
	s.t.Helper()
	var page struct{ Records []struct{ Key, Value string } }
	harness.Await(s.t, time.Minute, "list the keys", func() error {
		resp, err := s.node.Do("GET", "/db?prefix=&values", nil, "Accept", "application/json")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(resp.Body), &page)
	})
	got := harness.Pairs{}
	for _, r := range page.Records {
		got[r.Key] = r.Value
	}
	if !maps.Equal(got, s.stored) {
		s.t.Errorf("the cluster has %v, want %v", got, s.stored)
	}
}

// write is a put, or a delete if its value is "".
type write struct{ key, value, token string }

// lossyNetwork lies between nginx and the nodes. It loses requests and responses, and is the witness of both.
type lossyNetwork struct {
	t            *testing.T
	faulty       atomic.Pointer[harness.Node] // its reports do not count; nil if there is none
	healthChecks atomic.Int64                 // requests so far

	mu           sync.Mutex
	rand         *rand.Rand
	loss         float64 // the share of lost exchanges, among those for which mayLose is true
	mayLose      func(*http.Request) bool
	confirmed    map[write]bool
	reportedDown map[string]time.Time // when an overview last said so, by the node's name
}

func (l *lossyNetwork) lose(share float64, mayLose func(*http.Request) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loss, l.mayLose = share, mayLose
}

func (l *lossyNetwork) confirm(w write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.confirmed[w] = true
}

func (l *lossyNetwork) hasReportedDown(name string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reportedDown[name].After(since)
}

// carry is the interceptor of a node.
func (l *lossyNetwork) carry(n *harness.Node, w http.ResponseWriter, r *http.Request, forward http.Handler) {
	if isWrite(r) {
		l.checkConfirmed(r)
	}

	l.mu.Lock()
	isLost := l.loss > 0 && l.mayLose(r) && l.rand.Float64() < l.loss
	arrives := isLost && isWrite(r) && l.rand.IntN(2) == 0
	l.mu.Unlock()

	switch {
	case isLost:
		if arrives {
			forward.ServeHTTP(httptest.NewRecorder(), r)
		}
		panic(http.ErrAbortHandler)
	case r.URL.Path == "/dht/overview":
		l.healthChecks.Add(1)
		response := httptest.NewRecorder()
		forward.ServeHTTP(response, r)
		if n != l.faulty.Load() {
			l.noteReport(response.Body.Bytes())
		}
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w) // the page may be gone
	default:
		forward.ServeHTTP(w, r)
	}
}

func (l *lossyNetwork) checkConfirmed(r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	w := write{strings.TrimPrefix(r.URL.Path, "/db/"), string(body), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.confirmed[w] {
		l.t.Errorf("the page has sent %s %s with %q, which the user has not confirmed with this token", r.Method, r.URL, body)
	}
}

// noteReport records the nodes that an overview reports as down.
func (l *lossyNetwork) noteReport(body []byte) {
	type node struct {
		Name, State string
		Answers     *bool
	}
	var report struct{ Status, Ring struct{ Nodes, Peers []node } }
	_ = json.Unmarshal(body, &report) // a refusal reports no node

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range slices.Concat(report.Status.Nodes, report.Ring.Peers) {
		if n.State == "down" || n.Answers != nil && !*n.Answers {
			l.reportedDown[n.Name] = time.Now()
		}
	}
}
