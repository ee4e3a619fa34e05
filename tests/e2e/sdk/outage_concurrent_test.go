//go:build e2e

package sdk_test

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// concurrentRules are the rules of docs/internals/overload.md that show only with concurrent calls. The order of a queue
// depends on deadlines, so each client tests that in simulated time.
var concurrentRules = []outageRule{
	// A call that waits at the node, or between attempts, holds up no call that can succeed.
	{name: "read passes writes of its key without space", script: "200 v", steps: "crowd put/full, get/full shows v, unblock", attempts: "[ab]"},
	{name: "delete passes writes without space", script: "200", steps: "crowd put/full, delete, unblock", attempts: "[ab]"},
	{name: "write passes reads of locked keys", script: "200", steps: "crowd get/locked1 get/locked2 get/locked3, put, unblock", attempts: "a"},
	{name: "read passes writes of locked keys", script: "200 v", steps: "crowd put/locked1 put/locked2, get shows v, unblock", attempts: "a"},
	{
		name: "batch passes batches of a locked key", script: `200 {"status":200,"key":"k","value":"new","etag":"7"}` + "\n",
		steps: "crowd batch/locked, batch/gets shows new, unblock", attempts: "a",
	},
	{name: "lock passes writes of locked keys", script: "200", steps: "crowd put/locked1 put/locked2, lock shows 7, unblock", attempts: "a1"},

	// A client stays with a busy node, and leaves a silent one.
	{name: "only overdue read leaves busy node", timeout: 12, script: "HANG|200 new", steps: "bustle get shows new", attempts: "a b"},
	{
		name: "only rejected read leaves busy node", clients: scriptLanguages, // Go moves, which costs it no connections
		script: "SLOW503|200 new", steps: "bustle get shows new", attempts: "a b",
	},
	{name: "write that timed out moves no call", timeout: 2.5, script: "HANG", steps: "bustle put fails Unknown", attempts: "a"},
	{name: "read passes writes at silent node", script: "200 v", steps: "crowd put/locked1, freeze a, get shows v", attempts: "b"},
}

// crowdSize exceeds the number of calls for one key that any client sends at once.
const crowdSize = 300

// TestSDKFollowsOverloadRules checks every client against concurrentRules. A client runs one case at a time, because each
// keeps it busy.
func TestSDKFollowsOverloadRules(t *testing.T) {
	must(t, buildGoDriver())
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for _, rule := range concurrentRules {
			if !slices.Contains(strings.Fields(cmp.Or(rule.clients, allLanguages)), d.language) {
				continue
			}
			if rule.timeout == 0 {
				rule.timeout = 3600 // so that no call makes room by timing out
			}
			t.Run(rule.name, func(t *testing.T) { rule.check(t, d) })
		}
	})
}

// startCrowd starts crowdSize calls that cannot finish, and gives them time to take all the slots that they can get.
func (o *outage) startCrowd(names []string) {
	o.nodes.keepConnections()
	o.call("get/other", "") // finds the cluster
	for i := range crowdSize {
		name := names[i%len(names)]
		method, _, _ := strings.Cut(name, "/")
		o.crowd = append(o.crowd, o.driver.start(o.t, o.dst, method, outageCalls[name]))
	}
	o.t.Cleanup(o.nodes.unblock)

	harness.Await(o.t, time.Minute, "the crowd reaches a node", func() (err error) {
		o.nodes.locked(func() {
			if o.nodes.blocked == 0 {
				err = fmt.Errorf("none of its %d calls has arrived", crowdSize)
			}
		})
		return err
	})
	time.Sleep(lateDelay)
}

// unblockCrowd checks that the crowd is still waiting, and that all its calls succeed once they can.
func (o *outage) unblockCrowd() {
	for _, c := range o.crowd {
		if len(c.lines) > 0 {
			result, end := c.next(o.t)
			o.t.Fatalf("a %s of the crowd has ended early, with %s%s", c.name, result, end)
		}
	}

	o.nodes.unblock()
	for _, c := range o.crowd {
		if result, end := c.next(o.t); result == "" && end != "" {
			o.t.Fatalf("a %s of the crowd has failed: %s", c.name, end)
		}
	}
}

// bustle executes a step while the client keeps reading another key, and checks that all those reads go to node a.
func (o *outage) bustle(step string) {
	o.nodes.keepConnections()
	read := func() {
		if _, end := o.driver.do(o.t, o.dst, "get", outageCalls["get/other"]); end != "" {
			o.t.Errorf("a read of another key has failed: %s", end)
		}
	}
	read()

	name, outcome, _ := strings.Cut(step, " ")
	c := o.driver.start(o.t, o.dst, name, outageCalls[name])
	for deadline := time.Now().Add(time.Minute); len(c.lines) == 0 && time.Now().Before(deadline); {
		read()
		time.Sleep(10 * time.Millisecond)
	}
	o.expect(c, outcome)
	read()

	o.nodes.locked(func() {
		if moved := strings.Count(o.nodes.othersAt, "b"); moved > 0 {
			o.t.Errorf("%d reads of another key have moved to b", moved)
		}
	})
}

// lockedKey matches a request for a key whose name begins with "locked", also in base64.
var lockedKey = regexp.MustCompile(`/db/locked|"locked|"bG9ja2Vk`)

// serveUnscripted serves the keys that concurrent calls use, and reports whether the request was for one of them. Until
// unblock, writes of "full" fail with no_space, and requests for a lockedKey wait. Reads of "other" succeed.
func (f *fakeCluster) serveUnscripted(name string, w http.ResponseWriter, r *http.Request, body string) bool {
	switch {
	case r.URL.Path == "/db/other":
		f.locked(func() { f.othersAt += name })
	case r.URL.Path == "/db/full" && r.Method != http.MethodGet:
		f.locked(func() { f.blocked++ })
		select {
		case <-f.unblocked:
		default:
			f.respond(w, r, "503:no_space")
			return true
		}
	case lockedKey.MatchString(r.URL.Path + body):
		f.locked(func() { f.blocked++ })
		select {
		case <-f.unblocked:
		case <-r.Context().Done():
		}
	default:
		return false
	}

	f.respond(w, r, `200 {"status":200,"key":"locked1","value":"v","etag":"7"}`+"\n")
	return true
}

func (f *fakeCluster) keepConnections() {
	for _, server := range f.servers {
		server.Config.SetKeepAlivesEnabled(true)
	}
}
