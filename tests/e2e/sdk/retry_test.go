//go:build e2e

package sdk_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// TestSDKRetriesOnlyWhatIsSafe combines each kind of request with each way in which it can fail.
func TestSDKRetriesOnlyWhatIsSafe(t *testing.T) {
	t.Parallel()
	const found = `{"key":"k","value":"v","version":7,"ttl":null}`
	key := args{"key": "k"}
	put, absent := args{"key": "k", "value": "v"}, args{"key": "k", "value": "v", "absent": true}
	hits := args{"key": "k", "by": -2, "min": 0, "max": 100, "ttl": 60}
	renew, renewAny := args{"key": "k", "ttl": 5, "version": 7}, args{"key": "k", "ttl": 5}

	inEachLanguage(t, allRuntimes, nil, func(t *testing.T, d *driver) {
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
			{"put", args{"key": "k", "value": "v", "absent": true, "wait": 7200}, "412|200", "7", "aa"}, // longer than one request
			{"add", hits, "200 42", "42", "a"},
			{"retry-after", hits, "412 100", "42", "a"},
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
			d.expect(t, nodes.target(), c.call, c.args, c.want)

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
	inEachLanguage(t, allRuntimes, nil, func(t *testing.T, d *driver) {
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
		d.expect(t, target{Nodes: []string{dead}}, "put", args{"key": "k", "value": "v"}, "TableError")
	})
}

// A node that refuses the connection has not got the write.
func TestSDKWritesToNextNodeIfOneHasStopped(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allRuntimes, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200")
		put := args{"key": "k", "value": "v"}
		d.expect(t, nodes.target(), "put", put, "7")
		nodes.servers[0].Close()
		d.expect(t, nodes.target(), "put", put, "7")
		nodes.awaitMethods(t, "a POST, b POST")
	})
}

// An HTTP library may take a broken connection for one that was closed while it was idle, and resend by itself.
func TestSDKDoesNotResendWriteIfReusedConnectionBreaks(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allRuntimes, nil, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200", "200", "BREAK", "200")
		nodes.servers[0].Config.SetKeepAlivesEnabled(true)
		for _, want := range []string{"7", "7", "Unknown"} {
			d.expect(t, nodes.target(), "put", args{"key": "k", "value": "v"}, want)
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

// The fake nodes complete only some of the operations in each attempt.
func TestSDKRetriesUnfinishedBatchOperations(t *testing.T) {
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
		d.expect(t, target{Nodes: nodes.nodes}, "failed-batch", args{"operations": all},
			`[5,6,"Unknown","ConditionFailed",false,"Unknown",{"key":"g","value":"v","version":7,"ttl":null},8,"TableError"]Unknown`)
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

// A batch response has status 200 even if operations fail, so the client must use each operation's error code to decide
// on a retry.
func TestSDKRetriesBatchOperationDependingOnErrorCode(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		all := args{"operations": []args{{"op": "put", "key": "a"}}}
		for code, want := range map[string]string{"unsupported": "TableError", "unavailable": "[5]", "brand_new": "[5]"} {
			nodes := newFakeCluster(t, `200 {"status":503,"code":"`+code+`"}`+"\n", `200 {"status":200,"etag":"5"}`+"\n")
			d.expect(t, target{Nodes: nodes.nodes}, "batch", all, want)
		}
	})
}

// Once part of a batch has taken effect, the client must raise Unknown with each operation's result. A TableError would
// wrongly imply that nothing was written.
func TestSDKReportsEachOperationWhenBatchFailsMidway(t *testing.T) {
	t.Parallel()
	const written = `200 {"status":200,"etag":"5"}` + "\n"
	put := args{"op": "put", "key": "a"} // each starts a new request, since they have the same key
	all := args{"operations": []args{put, put, {"op": "get", "key": "b"}, put}}
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		for then, want := range map[string]string{
			"401":                   `[5,"TableError","TableError","TableError"]`,
			"BREAK":                 `[5,"Unknown","TableError","TableError"]`,
			"200 Bad Gateway\n|401": `[5,"Unknown","TableError","TableError"]`,
		} {
			nodes := newFakeCluster(t, strings.Split(written+"|"+then, "|")...)
			d.expect(t, target{Nodes: nodes.nodes}, "failed-batch", all, want+"Unknown")
		}
	})
}

func TestNginxDoesNotRetrySDKWrites(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		address, writes := webserver.StartLossyProxy(t, harness.Start(t, "peer1", "--partitions", "4"))
		for _, c := range []struct {
			call string
			args args
		}{
			{"put", args{"key": "k", "value": "v", "absent": true}}, {"add", args{"key": "n", "by": 1}}, {"renew", args{"key": "k", "ttl": 60}},
			{"delete", args{"key": "k", "version": 7}}, {"delete", args{"key": "k"}},
		} {
			d.expect(t, target{Nodes: []string{address}}, c.call, c.args, "Unknown")
			if got := writes.Swap(0); got != 1 {
				t.Errorf("%v: %d writes, want one", c, got)
			}
		}
	})
}
