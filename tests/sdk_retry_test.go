package tests

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// fakeCluster is two fake nodes, a and b, that respond from a script and record the requests that they receive.
type fakeCluster struct {
	nodes []string

	mu          sync.Mutex
	script      []string // see respond; the last line repeats
	received    []string // "a POST /db/k", ...
	lastWritten string   // replaces WRITTEN in a response
	left        string   // the nodes that have left the cluster
	joined      string   // the cluster that those have joined; "": each is standalone
	closed      chan struct{}
}

const lateDelay = 1200 * time.Millisecond

func newFakeCluster(t *testing.T, script ...string) *fakeCluster {
	t.Helper()
	f := &fakeCluster{script: script, closed: make(chan struct{})}
	for _, name := range []string{"a", "b"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			own, ready := f.clusterOf(name)
			w.Header().Set("DHT-Cluster", own)
			wanted := r.Header.Get("DHT-Cluster")
			switch {
			case r.URL.Path == "/readyz":
				w.WriteHeader(ready)
				return
			case wanted != "" && wanted != "*" && wanted != own:
				w.WriteHeader(http.StatusMisdirectedRequest)
				return
			}
			body, _ := io.ReadAll(r.Body)
			f.respond(w, r, f.next(name, r, string(body)))
		}))
		server.Config.SetKeepAlivesEnabled(false) // or Go's transport would itself retry reads on a reused connection
		t.Cleanup(server.Close)
		f.nodes = append(f.nodes, server.Listener.Addr().String())
	}
	t.Cleanup(func() { close(f.closed) })
	return f
}

// clusterOf returns the cluster ID of a node, and its status at /readyz.
func (f *fakeCluster) clusterOf(name string) (id string, ready int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !strings.Contains(f.left, name):
		return "c1", http.StatusOK
	case f.joined != "":
		return f.joined, http.StatusOK
	}
	return "of " + name, http.StatusServiceUnavailable
}

// move makes nodes leave the cluster and join another one, or stay standalone if joined is "".
func (f *fakeCluster) move(nodes, joined string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.left, f.joined = nodes, joined
}

// singleDeleteBatch matches the batch by which clients delete a key.
var singleDeleteBatch = regexp.MustCompile(`^\{"op": ?"delete".*\n$`)

// next records a request and returns the script's line for it.
func (f *fakeCluster) next(name string, r *http.Request, body string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	method, resp := r.Method, f.script[0]
	if singleDeleteBatch.MatchString(body) && !strings.Contains(resp, "{") {
		method, body = "delete", ""
		if resp == "200" {
			resp = `200 {"status":200}`
		}
	}
	f.received = append(f.received, strings.TrimSpace(fmt.Sprintf("%s %s %s %s", name, method, r.URL, body)))
	if method == http.MethodPost {
		f.lastWritten = body
	}
	resp = strings.ReplaceAll(resp, "WRITTEN", f.lastWritten)
	if len(f.script) > 1 {
		f.script = f.script[1:]
	}
	return resp
}

// respond executes one line of the script, such as "200 body". The body may start with the <path> of the next page.
// Status 298 is a success whose ETag a proxy has removed. Markers modify the response:
//
//	LATE   prefix: it comes after lateDelay
//	PROXY  prefix: it comes from a proxy, not from a node
//	BREAK  suffix: then the connection breaks
//	HANG   suffix: then nothing more is sent
func (f *fakeCluster) respond(w http.ResponseWriter, r *http.Request, line string) {
	line, isLate := strings.CutPrefix(line, "LATE")
	if isLate {
		time.Sleep(lateDelay)
	}
	line, isOfProxy := strings.CutPrefix(line, "PROXY")
	line, breaks := strings.CutSuffix(line, "BREAK")
	line, hangs := strings.CutSuffix(line, "HANG")
	if line != "" {
		status, body, _ := strings.Cut(line, " ")
		if next, rest, ok := strings.Cut(body, ">"); ok {
			w.Header().Set("Link", next+`>; rel="next"`)
			body = rest
		}
		switch {
		case isOfProxy:
		case status == "503" && r.URL.Path == "/db": // as nodes reject a batch
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			w.Header().Set("Retry-After", "1")
		default:
			w.Header().Set("DHT-Served-By", "peer1")
		}
		if !isOfProxy && status != "298" {
			w.Header().Set("ETag", `W/"7-gzip"`)
		}
		if breaks { // nodes send a length, so the client can detect the truncation
			w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
		}
		code, _ := strconv.Atoi(status)
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
		if breaks || hangs {
			_ = http.NewResponseController(w).Flush()
		}
	}
	if hangs {
		select {
		case <-f.closed:
		case <-r.Context().Done():
		}
	}
	if breaks {
		panic(http.ErrAbortHandler)
	}
}

// methods returns the methods of all requests: "a POST, b GET".
func (f *fakeCluster) methods() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []string
	for _, request := range f.received {
		all = append(all, strings.Join(strings.Fields(request)[:2], " "))
	}
	return strings.Join(all, ", ")
}

// requests returns all requests in full.
func (f *fakeCluster) requests() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(f.received, ", ")
}

// TestSDKRetriesOnlyWhatIsSafe combines each kind of request with each way in which it can fail.
func TestSDKRetriesOnlyWhatIsSafe(t *testing.T) {
	t.Parallel()
	const found = `{"key":"k","value":"v","version":7,"ttl":null}`
	key := args{"key": "k"}
	put, absent := args{"key": "k", "value": "v"}, args{"key": "k", "value": "v", "absent": true}
	hits := args{"key": "k", "by": -2, "min": 0, "max": 100, "ttl": 60}
	renew, renewAny := args{"key": "k", "ttl": 5, "version": 7}, args{"key": "k", "ttl": 5}
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			call   string
			args   args
			script string // separated by "|"
			want   string
			order  string // the nodes that get a request
		}{
			{"get", key, "200 v", found, "a"},
			{"get", key, "BREAK|200 v", found, "ab"},
			{"get", key, "200 vBREAK|200 v", found, "ab"},
			{"get", key, "HANG|200 v", found, "ab"},
			{"get", key, "500|504|503|200 v", found, "abab"},
			{"get", key, "403|200 v", "TableError", "a"},
			{"get", key, "PROXY200 Please log in|200 v", found, "ab"},
			{"get", key, "PROXY503|200 v", found, "ab"},
			{"put", put, "PROXY200 Please log in|200", "Unknown", "a"},
			{"put", put, "PROXY503|200", "Unknown", "a"}, // Varnish and Envoy send 503 when the connection to the node breaks
			{"put", put, "503|200", "7", "ab"},
			{"put", put, "BREAK|200", "Unknown", "a"},
			{"put", put, "502|200", "Unknown", "a"},
			{"put", put, "504|200", "Unknown", "a"},
			{"put", put, "413|200", "TableError", "a"},
			{"put", absent, "412|200", "ConditionFailed", "a"},
			{"put", absent, "503|412", "Unknown", "ab"},
			{"add", hits, "200 42", "42", "a"},
			{"add", hits, "503|200 42", "42", "ab"},
			{"add", hits, "PROXY503|200 42", "Unknown", "a"},
			{"add", hits, "412 42", "ConditionFailed", "a"},
			{"add", hits, "503|412 42", "Unknown", "ab"},
			{"add", hits, "BREAK|200 42", "Unknown", "a"},
			{"add", hits, "504|200 42", "Unknown", "a"},
			{"add", hits, "409 the value is no number|200 42", "TableError", "a"},
			{"delete", key, "503|200", "true", "ab"},
			{"delete", key, "BREAK|200", "Unknown", "a"},
			{"delete", key, `200 {"status":200,"found":false}`, "false", "a"},
			{"delete", key, `200 {"status":503}|200`, "true", "ab"},
			{"delete", key, `200 {"status":504,"outcome":"unknown"}|200`, "Unknown", "a"},
			{"delete", key, `200 {"status":412}|200`, "ConditionFailed", "a"},
			{"delete", key, `503|200 {"status":412}`, "Unknown", "ab"},
			{"delete", key, `200 {"sta|200`, "Unknown", "a"},
			{"delete", key, "405|200", "true", "aa"}, // no batch support: falls back to DELETE
			{"delete", key, "PROXY301|200", "true", "aa"},
			{"renew", renew, "BREAK|200", "null", "ab"},
			{"renew", renew, "503|412", "ConditionFailed", "ab"},
			{"renew", renewAny, "BREAK|200", "Unknown", "a"},
		} {
			nodes := newFakeCluster(t, strings.Split(c.script, "|")...)
			d.expect(t, target{Nodes: nodes.nodes, Timeout: 4}, c.call, c.args, c.want)
			var order string
			for _, request := range nodes.received {
				order += request[:1]
			}
			if got := nodes.requests(); c.call == "add" && !regexp.MustCompile(`^a POST /db/k\?add=-2&min=0&max=100&ttl=`).MatchString(got) {
				t.Errorf("got the requests %s", got)
			}
			if order != c.order {
				t.Errorf("%s after %s: the nodes got requests in the order %s, want %s", c.call, c.script, order, c.order)
			}
		}
	})
}

func TestSDKRetriesOnNextNode(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		dead := fmt.Sprintf("localhost:%d", harness.FreePort(t))
		nodes := newFakeCluster(t, "412", "BREAK", "200")
		dst := target{Nodes: []string{dead, nodes.nodes[0], nodes.nodes[1]}}
		// Nothing was sent to the dead node, so the 412 is definite.
		d.expect(t, dst, "put", args{"key": "k", "value": "v", "absent": true}, "ConditionFailed")
		d.expect(t, dst, "put", args{"key": "k", "value": "v"}, "Unknown")
		d.expect(t, dst, "delete", args{"key": "k"}, "true")
		d.expect(t, target{Nodes: []string{nodes.nodes[1] + "/behind/a/proxy"}}, "delete", args{"key": "k"}, "true")
		if want := "a POST /db/k v, a POST /db/k v, b delete /db, b delete /behind/a/proxy/db"; nodes.requests() != want {
			t.Errorf("got the requests %s, want %s", nodes.requests(), want)
		}
		// If no node has ever responded, the addresses are probably wrong, and the client fails fast.
		d.expect(t, target{Nodes: []string{dead}}, "get", args{"key": "k"}, "TableError")
	})
}

// The cluster would never see a write to a node that has left it.
func TestSDKSkipsNodeThatLeft(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200", "503", "200")
		nodes.move("a", "")
		for range 2 {
			d.expect(t, target{Nodes: nodes.nodes}, "put", args{"key": "k", "value": "v"}, "7")
		}
		nodes.move("b", "") // and a has joined again
		d.expect(t, target{Nodes: nodes.nodes}, "put", args{"key": "k", "value": "v"}, "7")
		if want := "b POST, b POST, b POST, a POST"; nodes.methods() != want {
			t.Errorf("got the requests %s, want %s", nodes.methods(), want)
		}
	})
}

// A client follows its nodes into another cluster only if all of them move, and a lock does not move with it.
func TestSDKFollowsAllNodesIntoAnotherCluster(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200")
		dst := target{Nodes: nodes.nodes}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 0.9})
		if token, end := lock.next(t); token != "7" {
			t.Fatalf("got the token %s %s, want 7", token, end)
		}
		nodes.move("ab", "c2")
		d.expect(t, dst, "put", args{"key": "k", "value": "v"}, "7")
		held := "true"
		for start := time.Now(); held == "true" && time.Since(start) < time.Minute; {
			held, _ = d.do(t, dst, "held", args{"id": lock.id})
		}
		if held != "false" {
			t.Error("the lock is held in the other cluster")
		}
		d.expect(t, dst, "unlock", args{"id": lock.id}, "")
		nodes.move("ab", "")
		result, end := d.do(t, dst, "put", args{"key": "k", "value": "v"})
		if result != "" || !strings.HasPrefix(end, "TableError") || !strings.Contains(end, "give other addresses") {
			t.Errorf("all nodes are alone: put returns %s %s", result, end)
		}
	})
}

func TestSDKRetriesTruncatedPage(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			"200 </db?after=b&limit=1000>{\"key\":\"a\"}\n{\"key\":\"b\"}\n",
			"200 <?after=d&limit=1000>{\"key\":\"c\"}\nBREAK",
			"200 <?after=d&limit=1000>{\"key\":\"c\"}\n{\"key\":\"d\"}\n",
			"200 {\"key\":\"e\"}\n")
		d.expect(t, target{Nodes: nodes.nodes}, "keys", args{"prefix": ""}, `["a","b","c","d","e"]`)
		want := "a GET /db?limit=1000, a GET /db?after=b&limit=1000, b GET /db?after=b&limit=1000, b GET /db?after=d&limit=1000"
		if got := strings.ReplaceAll(nodes.requests(), "limit=10000", "limit=1000"); got != want {
			t.Errorf("got the requests %s, want %s", got, want)
		}
	})
}

// TestSDKWatchResumesAndAppliesResets breaks the watch twice, and deletes keys meanwhile.
func TestSDKWatchResumesAndAppliesResets(t *testing.T) {
	t.Parallel()
	put := func(partition int, key string) string {
		return fmt.Sprintf(`{"event":"put","partition":%d,"key":%q,"value":"v","etag":"7"}`+"\n", partition, key)
	}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			"200 "+put(1, "a")+put(2, "b")+"BREAK",
			"200 "+put(1, "a")+`{"event":"synced","id":"X-1"}`+"\n"+put(2, "c")+put(2, "c")+`{"event":"delete","partition":2,"key":"c"}`+"\n"+put(2, "d")+
				`{"status":503,"detail":"the node stops"}`+"\n",
			`200 {"event":"reset","partition":1}`+"\n"+put(1, "e")+`{"event":"synced","id":"X-2"}`+"\nHANG")
		watch := d.start(t, target{Nodes: nodes.nodes}, "follow", args{"prefix": ""})
		for _, want := range []string{
			`{"a":"v"}`, // b was deleted before the initial sync completed
			`{"a":"v","c":"v"}`,
			`{"a":"v"}`,
			`{"a":"v","d":"v"}`,
			`{"d":"v","e":"v"}`, // a was in the partition that was reset
		} {
			if got, end := watch.next(t); got != want {
				t.Fatalf("got %s %s, want %s", got, end, want)
			}
		}
		if want := "a GET /db?watch=true, b GET /db?watch=true, a GET /db?watch=true&since=X-1"; nodes.requests() != want {
			t.Errorf("got the requests %s, want %s", nodes.requests(), want)
		}
	})
}

// TestSDKWatchKeepsKeysAfterInterruptedReset breaks the watch before a partition has been resent in full.
func TestSDKWatchKeepsKeysAfterInterruptedReset(t *testing.T) {
	t.Parallel()
	put := func(key string) string {
		return fmt.Sprintf(`{"event":"put","partition":1,"key":%q,"value":"v","etag":"7"}`+"\n", key)
	}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			"200 "+put("a")+put("b")+`{"event":"synced","id":"X-1"}`+"\n"+`{"event":"reset","partition":1}`+"\n"+put("a")+"BREAK",
			"200 "+put("c")+`{"event":"synced","id":"X-2"}`+"\nHANG")
		watch := d.start(t, target{Nodes: nodes.nodes}, "follow", args{"prefix": ""})
		for _, want := range []string{`{"a":"v","b":"v"}`, `{"a":"v","b":"v","c":"v"}`} {
			if got, end := watch.next(t); got != want {
				t.Fatalf("got %s %s, want %s", got, end, want)
			}
		}
	})
}

// TestSDKRetriesRestOfBatch responds to only some lines of each attempt.
func TestSDKRetriesRestOfBatch(t *testing.T) {
	t.Parallel()
	operation := func(op, key string) args { return args{"op": op, "key": key} }
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t,
			`200 {"status":200,"etag":"5"}`+"\n"+`{"status":503,"line":2,"detail":"not now"}`+"\n"+`{"status":504,"line":3,"outcome":"unknown"}`+"\n"+
				`{"status":412,"line":4}`+"\n"+`{"status":503,"line":5,"ended":true}`+"\n",
			`200 {"status":200,"etag":"6"}`+"\n"+`{"status":200,"found":false}`+"\nBREAK",
			`200 {"status":200,"value":"v","etag":"7"}`+"\n",
			`200 {"status":200,"etag":"8"}`+"\n")
		all := []args{operation("put", "a"), operation("put", "b"), operation("put", "c"), operation("put", "d"), operation("delete", "e"),
			operation("put", "f"), operation("get", "g"), operation("put", "a"), operation("put", "c")}
		d.expect(t, target{Nodes: nodes.nodes}, "batch", args{"operations": all},
			`[5,6,"Unknown","ConditionFailed",false,"Unknown",{"key":"g","value":"v","version":7,"ttl":null},8,"TableError"]`)
		// The second write of a must not overtake the first, which might need a retry. The first write of c may still
		// take effect, so the second is never sent.
		if n := len(nodes.received); n != 4 {
			t.Errorf("got %d requests, want 4", n)
		}
	})
}

// A 503 from a node means that nothing was executed. After a 503 from a proxy the outcome is unknown.
func TestSDKRetriesBatchThatNodeRejected(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		all := args{"operations": []args{{"op": "put", "key": "a"}}}
		for first, want := range map[string]string{"503": "[5]", "PROXY503": "Unknown"} {
			nodes := newFakeCluster(t, first, `200 {"status":200,"etag":"5"}`+"\n")
			d.expect(t, target{Nodes: nodes.nodes}, "batch", all, want)
		}
	})
}

// TestSDKLockTracksOwnership loses responses, and locks.
func TestSDKLockTracksOwnership(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			name, script string
			ttl          float64
			held         bool
			requests     string // the first requests
			end          string
		}{
			{"the response to its write is lost", "BREAK|200 WRITTEN|200", 0.9, true, "a POST, b GET, b PATCH, b PATCH", ""},
			{"it cannot be deleted", "200|BREAK", 30, true, "a POST", ""},
			{"it is for half a year", "BREAK|200 WRITTEN|200", 15e6, true, "a POST, b GET, b PATCH, b delete", ""},
			{"another client has it", "200|412", 0.9, false, "a POST, a PATCH", "LockLost"},
			{"no node renews it", "200|HANG", 0.9, false, "a POST, a PATCH, b PATCH", "LockLost"},
		} {
			t.Run(c.name, func(t *testing.T) {
				nodes := newFakeCluster(t, strings.Split(c.script, "|")...)
				dst := target{Nodes: nodes.nodes, Timeout: 1}
				lock := d.start(t, dst, "lock", args{"key": "k", "ttl": c.ttl})
				if token, end := lock.next(t); token != "7" {
					t.Fatalf("got the token %s %s, want 7", token, end)
				}
				taken := time.Now()
				held, age := "true", 0.0
				for held == "true" && age <= c.ttl && c.ttl < 1 {
					age = time.Since(taken).Seconds()
					held, _ = d.do(t, dst, "held", args{"id": lock.id})
				}
				if held != strconv.FormatBool(c.held) {
					t.Errorf("after %.1f s the lock is held: %s, want %v", age, held, c.held)
				}
				d.expect(t, dst, "unlock", args{"id": lock.id}, "")
				if _, end := lock.next(t); !strings.HasPrefix(end, c.end) || c.end == "" && end != "" {
					t.Errorf("the block ended with %q, want %q", end, c.end)
				}
				if got := nodes.methods(); !strings.HasPrefix(got, c.requests) {
					t.Errorf("got the requests %s, want %s", got, c.requests)
				}
			})
		}
	})
}

// TestSDKSendsNoTokenWithoutTLS sets DHT_CA, which implies TLS as it does for the dht command.
func TestSDKSendsNoTokenWithoutTLS(t *testing.T) {
	t.Parallel()
	env := []string{"DHT_TOKEN=secret", "DHT_CA=testdata/clients/no.crt"}
	inEachLanguage(t, "node", env, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200 v")
		d.expect(t, target{Nodes: nodes.nodes[:1], Timeout: 1}, "get", args{"key": "k"}, "TableError")
		if got := nodes.requests(); got != "" {
			t.Errorf("a node got %s without TLS", got)
		}
	})
}

func TestSDKWaitDetectsChangeWithoutETag(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 old", "298 new")
		seen := args{"key": "k", "value": "old", "version": 0, "ttl": nil}
		d.expect(t, target{Nodes: nodes.nodes}, "wait", args{"key": "k", "seen": seen, "timeout": 5}, `{"key":"k","value":"new","version":0,"ttl":null}`)
	})
}

// TestSDKLockRequiresFencingToken has a proxy strip the ETag, which is the lock's fencing token.
func TestSDKLockRequiresFencingToken(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "298 WRITTEN")
		d.expect(t, target{Nodes: nodes.nodes}, "lock", args{"key": "k", "ttl": 5}, "Unknown")
	})
}

// TestSDKLockIsRenewedAfterLongWait grants the lock only when its TTL, counted from the request, has passed.
func TestSDKLockIsRenewedAfterLongWait(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "LATE200", "200")
		dst := target{Nodes: nodes.nodes}
		lock := d.start(t, dst, "lock", args{"key": "k", "ttl": 1})
		if token, end := lock.next(t); token != "7" {
			t.Fatalf("got the token %s %s, want 7", token, end)
		}
		if got, want := nodes.methods(), "a POST, a PATCH"; !strings.HasPrefix(got, want) {
			t.Errorf("got the requests %s, want %s", got, want)
		}
		d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	})
}

// TestSDKLockIsReusableInPython delays a renewal until after its with block. It must not count for the next block.
func TestSDKLockIsReusableInPython(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	cmd := exec.Command("python3", "-B", "testdata/clients/lockagain.py")
	cmd.Env = append(os.Environ(), "PYTHONPATH=../httpapi/files")
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "False 2\n" {
		t.Errorf("held between the blocks, and token of the second one: got %s %v, want False 2", out, err)
	}
}

// TestSDKTimeoutDoesNotOverflow uses 50 days. JavaScript timers and Python sockets support at most 24 days, and
// truncate larger numbers of milliseconds to 32 bits.
func TestSDKTimeoutDoesNotOverflow(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		dst := target{Nodes: newFakeCluster(t, "LATE200").nodes, Timeout: float64(1<<32)/1000 + 0.5}
		d.expect(t, dst, "put", args{"key": "k", "value": "v"}, "7")
	})
}

// JavaScript would turn any value into a string, such as "[object Object]", and ignore unknown options.
func TestSDKRejectsInvalidArgumentsInJavaScript(t *testing.T) {
	harness.Need(t, "node")
	client := filepath.Join(t.TempDir(), "dht.mjs")
	text, err := os.ReadFile(filepath.Join(moduleRoot, "httpapi/files/dht.js"))
	must(t, err)
	must(t, os.WriteFile(client, text, 0o600))
	program := fmt.Sprintf("import { Table } from %q; const table = new Table(%q)\n", client, deadAddress(t))
	calls := []struct{ call, want string }{
		{"put('k', {a: 1})", "JSON.stringify"},
		{"put('k', Promise.resolve(1))", "JSON.stringify"},
		{"put('k', null)", "JSON.stringify"},
		{"put('k', 7)", "JSON.stringify"},
		{"put('k', 'v', 30)", "30 is not an option"},
		{"put('k', 'v', {TTL: 30})", "TTL is not an option"},
		{"delete('k', 7)", "7 is not an option"},
		{"renew('k', 30, {versoin: 7})", "versoin is not an option"},
		{"wait('k', null, 5)", "5 is not an option"},
		{"lock('k', () => 1, 60)", "60 is not an option"},
		{"keys('k', 10).next()", "10 is not an option"},
		{"records('k', {delimiter: '/'}).next()", "delimiter is not an option"},
		{"follow('k', {ttl: 1}).next()", "ttl is not an option"},
		{"batch([{op: 'put', key: 'k', value: '', tll: 3}])", "tll is not an option"},
	}
	for _, c := range calls {
		program += fmt.Sprintf("try { await table.%s } catch (error) { console.log(error.message) }\n", c.call)
	}
	out, err := exec.Command("node", "--input-type=module", "-e", program).CombinedOutput()
	lines := strings.Split(string(out), "\n")
	for i, c := range calls {
		if err != nil || len(lines) != len(calls)+1 || !strings.Contains(lines[i], c.want) {
			t.Errorf("%s: got %v, %s, want %q in it", c.call, err, lines[min(i, len(lines)-1)], c.want)
		}
	}
}
