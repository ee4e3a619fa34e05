//go:build e2e

package http_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
)

// exchange sends a request, and fails unless the response has a status and a body that matches a pattern.
func exchange(t *testing.T, c *harness.Client, status int, pattern, method, path, body string, headers ...string) harness.Response {
	t.Helper()
	if path == "/db" || strings.HasPrefix(path, "/db?") {
		headers = append(headers, "Content-Type", "application/x-ndjson")
	}
	resp, err := c.Do(method, path, []byte(body), headers...)
	if _, isStatus := errors.AsType[*harness.StatusError](err); err != nil && !isStatus {
		t.Fatal(err)
	}
	if resp.Status != status || !regexp.MustCompile(pattern).MatchString(resp.Body) {
		t.Errorf("%s %s %.200s:\ngot %d %.500s\nwant %d %s", method, path, body, resp.Status, resp.Body, status, pattern)
	}
	return resp
}

func atomically(t *testing.T, c *harness.Client, status int, pattern string, lines ...string) harness.Response {
	t.Helper()
	return exchange(t, c, status, pattern, "POST", "/db?atomic", strings.Join(lines, "\n"))
}

func TestTransactionOverHTTP(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "16", "--missing", "404")
	c := nodes[0].Client
	etag := exchange(t, c, 200, "", "PUT", "/db/lock", "me").Header.Get("ETag")
	must(t, errors.Join(c.Put("a", "100"), c.Put("gone", "x"), c.Put("text", "abc")))

	atomically(t, nodes[1].Client, 200, `^{"status":200}
{"status":200,"value":"70","etag":"\d+"}
{"status":200,"value":"30","etag":"\d+","ttl":(\d+)}
{"status":200,"etag":"\d+"}
{"status":200}
{"status":200,"found":false}
{"status":200,"found":false,"key":"none"}
{"status":200,"key":"text","value":"abc","etag":"\d+","modified":".*"}
$`, `{"op":"check","key":"lock","if-match":`+etag+`}`, `{"op":"add","key":"a","by":-30,"min":0}`, `{"op":"add","key":"b","by":30,"ttl":3600}`,
		`{"key":"new","value64":"AP8=","type":"image/png"}`, "", `{"op":"delete","key":"gone"}`, `{"op":"delete","key":"never"}`,
		`{"op":"get","key":"none"}`, `{"op":"get","key":"text","if-match":"*"}`)
	if resp := exchange(t, nodes[2].Client, 200, "", "GET", "/db/new", ""); resp.Body != "\x00\xff" || resp.Header.Get("Content-Type") != "image/png" {
		t.Errorf("got %+v, want the bytes and the type that the transaction has put", resp)
	}

	before := exchange(t, c, 200, `"a".*\n.*"b".*\n.*"lock".*\n.*"new".*\n.*"text".*\n$`, "GET", "/db?prefix=&values", "").Body
	const write = `{"key":"m","value":"written"}` // each failing key below is once before it in lock order, and once after it
	for _, c := range []struct {
		status       int
		line, result string
	}{
		{412, `{"op":"check","key":"lock","if-match":"1"}`, `"key":"lock","etag":` + etag},
		{412, `{"op":"check","key":"text","if-none-match":"*"}`, `"key":"text","etag":"\d+"`},
		{412, `{"op":"get","key":"none","if-match":"*"}`, `"key":"none"`},
		{412, `{"op":"add","key":"a","by":-71,"min":0}`, `"key":"a","value":"70","etag":"\d+"`},
		{412, `{"op":"delete","key":"new","if-match":"1"}`, `"key":"new","etag":"\d+"`},
		{409, `{"op":"add","key":"text","by":1}`, `"key":"text","etag":"\d+"`},
		{409, `{"op":"add","key":"lock","by":1}`, `"key":"lock","etag":"\d+"`},
	} {
		want := fmt.Sprintf(`^{"status":424,"line":1,.*"key":"m"}\n{"status":%d,"line":3,"code":"\w+","detail":".*",%s}\n$`, c.status, c.result)
		atomically(t, nodes[0].Client, c.status, want, write, "", c.line)
	}

	var longest []string
	for i := range 128 {
		longest = append(longest, fmt.Sprintf(`{"op":"check","key":"many/%d","if-none-match":"*"}`, i))
	}
	atomically(t, c, 200, `^({"status":200}\n){128}$`, longest...)
	exchange(t, c, 200, `"status":400.*a check is allowed only in a transaction`, "POST", "/db?atomic=false", `{"op":"check","key":"a","if-match":"*"}`)
	exchange(t, c, 400, "reserved", "GET", "/db/%ff%9c%41%e7%0b%d2%68%b5%1e%83%fa%37%c9%54%ad%06ia", "")

	large := strings.Repeat("v", 600<<10)
	must(t, errors.Join(c.Put("large1", large), c.Put("large2", large)))
	atomically(t, c, 200, `"value":"vvv`, `{"op":"get","key":"large1"}`, `{"op":"get","key":"a"}`)
	atomically(t, c, 413, "reads more than 1 MiB", write, `{"op":"get","key":"large1"}`, `{"op":"get","key":"large2"}`)
	atomically(t, c, 200, "", `{"op":"delete","key":"large1"}`, `{"op":"delete","key":"large2"}`)

	ttls := regexp.MustCompile(`"ttl":\d+`)
	if after := exchange(t, c, 200, "", "GET", "/db?prefix=&values", "").Body; ttls.ReplaceAllString(after, "") != ttls.ReplaceAllString(before, "") {
		t.Errorf("refused transactions have changed the keys from\n%s\nto\n%s", before, after)
	}
	exchange(t, c, 200, `dht_transactions_total{outcome="committed"} 3\n.*"failed"} 7\n.*"refused"} 1\n`, "GET", "/metrics", "")
}

func TestRetryWithIdempotencyKeyReturnsOriginalResponse(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "16")
	c := nodes[0].Client

	const transfer = `{"op":"add","key":"k","by":1}` + "\n" + `{"op":"add","key":"other","by":1}` + "\n" + `{"op":"get","key":"text"}`
	for i, r := range []struct {
		status                     int
		method, path, body, header string
	}{
		{200, "PUT", "/db/k?ttl=3600", "7", ""},
		{200, "POST", "/db/k", strings.Repeat("v", 200<<10), ""},
		{200, "POST", "/db/k?add=1", "", ""},
		{412, "POST", "/db/k?add=1&max=0", "", ""},
		{409, "POST", "/db/text?add=1", "", ""},
		{412, "PUT", "/db/k", "7", "If-None-Match"},
		{200, "DELETE", "/db/k", "", ""},
		{200, "POST", "/db?atomic", transfer, ""},
		{412, "POST", "/db?atomic", transfer + "\n" + `{"op":"check","key":"z","if-match":"*"}`, ""},
	} {
		must(t, errors.Join(c.Put("k", "1"), c.Put("text", "abc"), c.Delete("z")))
		headers := []string{"Idempotency-Key", fmt.Sprint("key ", i), "DHT-Idempotency", "required"}
		if r.header != "" {
			headers = append(headers, r.header, "*")
		}

		responses := make([]harness.Response, len(nodes)+1)
		var sends sync.WaitGroup
		for j, n := range nodes {
			sends.Go(func() { responses[j] = exchange(t, n.Client, r.status, "", r.method, r.path, r.body, headers...) })
		}
		sends.Wait()

		// Now a new execution would have another result.
		must(t, errors.Join(c.Put("k", "-5"), c.Put("text", "2"), c.Put("z", "")))
		responses[len(nodes)] = exchange(t, c, r.status, "", r.method, r.path, r.body, headers...)
		exchange(t, c, 200, "^-5$", "GET", "/db/k", "")

		for _, resp := range responses {
			if first := responses[0]; resp.Body != first.Body || resp.Header.Get("ETag") != first.Header.Get("ETag") {
				t.Errorf("%s %s: got %+v and %+v, want the same response", r.method, r.path, first, resp)
			}
		}
		executed := slices.DeleteFunc(responses, func(resp harness.Response) bool { return resp.Header.Get("DHT-Repeated") == "true" })
		if len(executed) != 1 {
			t.Errorf("%s %s: %d responses lack DHT-Repeated, want 1", r.method, r.path, len(executed))
		}
	}

	exchange(t, c, 200, "^1$", "GET", "/db/other", "")
	exchange(t, c, 422, "used for another request", "PUT", "/db/k?ttl=3600", "8", "Idempotency-Key", "key 0")
	exchange(t, c, 422, "used for another request", "POST", "/db?atomic", transfer, "Idempotency-Key", "key 0")
	exchange(t, c, 200, "^-5$", "GET", "/db/k", "")
	exchange(t, c, 200, "^1$", "GET", "/db/other", "")
}

func TestAddRespondsWithTheCountersTTL(t *testing.T) {
	t.Parallel()
	for _, n := range harness.Cluster(t, 2, "--partitions", "1") { // the primary, and a node that forwards
		path := "/db/" + n.Name + "?add=1&max=2&ttl="
		for i, status := range []int{200, 200, 412} {
			got := exchange(t, n.Client, status, "", "POST", path+[]string{"3600", "5", "5"}[i], "").Header.Get("DHT-TTL")
			if !regexp.MustCompile(`^3[56]\d\d$`).MatchString(got) {
				t.Errorf("add %d: DHT-TTL is %q, want the rest of the first TTL", i+1, got)
			}
		}
		exchange(t, n.Client, 200, `"ttl":3[56]\d\d}`, "POST", "/db", `{"op":"add","key":"`+n.Name+`","by":0}`)
	}
}

func TestRetryMayQuoteIdempotencyKeyAndReorderOperations(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, "peer1", "--partitions", "4").Client
	const a, b = `{"op":"add","key":"a","by":1}`, `{"op":"add","key":"b","by":2}`
	exchange(t, c, 200, `"value":"1".*\n.*"value":"2"`, "POST", "/db?atomic", a+"\n"+b, "Idempotency-Key", `"order-4711"`)
	retry := exchange(t, c, 200, `"value":"2".*\n.*"value":"1"`, "POST", "/db?atomic", b+"\n"+a,
		"Idempotency-Key", "order-4711", "Idempotency-Key", "order-4711") // a middleware has added it again
	if retry.Header.Get("DHT-Repeated") != "true" {
		t.Errorf("the retry was executed: %+v", retry)
	}
}

// The two keys cover both write paths: the lowest key is written together with the commit decision, and the other
// through an intent (a locked, pending write).
func TestTransactionPreservesExpiryWhenTTLIsKeep(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, "peer1", "--partitions", "4").Client
	atomically(t, c, 200, "", `{"key":"a","value":"old","ttl":3600}`, `{"key":"b","value":"old","ttl":7200}`)
	lines := `{"key":"a","value":"new","ttl":"keep"}` + "\n" + `{"key":"b","value":"new","ttl":"keep"}`
	if r := harness.Exec(t, lines, "atomic", "--addr", c.Address()); r.Exit != 0 {
		t.Fatalf("dht atomic: %+v", r)
	}
	if r := harness.Exec(t, `{"key":"b","value":7,"ttl":"keep"}`, "import", "-", "--addr", c.Address()); r.Exit != 0 {
		t.Fatalf("dht import: %+v", r)
	}
	atomically(t, c, 200, `"value":"new".*"ttl":3[56]\d\d.*\n.*"value":"7".*"ttl":7[12]\d\d`, `{"op":"get","key":"a"}`, `{"op":"get","key":"b"}`)
}
