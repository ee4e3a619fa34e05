package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/loadgen"
)

// stamp is "abcdefgh" in a value.
const stamp = 0x6867666564636261

// request returns the second request of a speaker, which overwrites the first.
func request(d loadgen.Protocol, op loadgen.Op, key string, valueBytes int) string {
	s := d.NewCodec(len(key), valueBytes)
	s.Request(op, []byte(strings.Repeat("x", len(key))), 1)
	return string(s.Request(op, []byte(key), stamp))
}

func TestRedisIsAskedAndAnswers(t *testing.T) {
	t.Parallel()
	put, before := request(resp{}, loadgen.Put, "key-7", 10), "*3\r\n$3\r\nSET\r\n$5\r\nkey-7\r\n$10\r\nabcdefgh"
	if !strings.HasPrefix(put, before) || len(put) != len(before)+len("??\r\n") {
		t.Errorf("PUT: got %q, want %q and two more bytes", put, before)
	}
	if got, want := request(resp{}, loadgen.Get, "key-7", 10), "*2\r\n$3\r\nGET\r\n$5\r\nkey-7\r\n"; got != want {
		t.Errorf("GET: got %q, want %q", got, want)
	}
	for answer, want := range map[string]int{
		"+OK\r\n": loadgen.StatusOK, "$5\r\nhe\r\nl\r\n": loadgen.StatusOK, "$-1\r\n": http.StatusNotFound, "-LOADING\r\n": http.StatusServiceUnavailable,
	} {
		r := bufio.NewReader(strings.NewReader(answer + "+OK\r\n"))
		for _, want := range []int{want, loadgen.StatusOK} {
			if got, err := (resp{}).NewCodec(1, 8).Response(r); got != want || err != nil {
				t.Errorf("%q: got %d, %v, want %d", answer, got, err, want)
			}
		}
	}
}

func TestEtcdIsAskedInBase64(t *testing.T) {
	t.Parallel()
	for _, valueBytes := range []int{8, 9, 10, 100} { // whole groups of base64, and others
		for op, path := range map[loadgen.Op]string{loadgen.Get: "/v3/kv/range", loadgen.Put: "/v3/kv/put"} {
			req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(request(etcdJSON{}, op, "key-7", valueBytes))))
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(req.Body)
			if err != nil {
				t.Fatal(err)
			}
			var asked struct{ Key, Value []byte }
			if err := json.Unmarshal(body, &asked); err != nil || req.URL.Path != path || string(asked.Key) != "key-7" {
				t.Errorf("%v: got %s of %q, %v", op, req.URL.Path, asked.Key, err)
			}
			if op == loadgen.Put && (len(asked.Value) != valueBytes || !strings.HasPrefix(string(asked.Value), "abcdefgh")) {
				t.Errorf("put: got the value %q, want %d bytes that begin with the stamp", asked.Value, valueBytes)
			}
		}
	}
}

func TestNATSIsAskedAndAnswers(t *testing.T) {
	t.Parallel()
	put := regexp.MustCompile(`(?s)^PUB \$KV\.bench\.key-7 (inbox\.\w+) 10\r\nabcdefgh.{1,2}\r\n$`).FindStringSubmatch(request(nats{}, loadgen.Put, "key-7", 10))
	get := regexp.MustCompile(`^PUB \$JS\.API\.DIRECT\.GET\.KV_bench\.\$KV\.bench\.key-7 (inbox\.\w+) 0\r\n\r\n$`)
	if put == nil || !get.MatchString(request(nats{}, loadgen.Get, "key-7", 10)) {
		t.Errorf("got %q and %q", request(nats{}, loadgen.Put, "key-7", 10), request(nats{}, loadgen.Get, "key-7", 10))
	}
	if first := string(nats{}.NewCodec(5, 10).Request(loadgen.Get, []byte("key-7"), 0)); !strings.HasPrefix(first, "CONNECT {") || !strings.Contains(first, "\r\nSUB inbox.") {
		t.Errorf("a connection begins with %q", first)
	}
	const info = "INFO {}\r\nPING\r\n"
	for answer, want := range map[string]int{
		"MSG inbox 1 10\r\n{\"seq\":\r\n}\r\n":                             loadgen.StatusOK,
		"MSG inbox 1 16\r\n{\"error\":{\"c\":1}\r\n":                       http.StatusServiceUnavailable,
		"HMSG inbox 1 22 27\r\nNATS/1.0\r\nA: bcdef\r\n\r\nvalue\r\n":      loadgen.StatusOK,
		"HMSG inbox 1 34 34\r\nNATS/1.0 404 Message Not Found\r\n\r\n\r\n": http.StatusNotFound,
	} {
		r := bufio.NewReader(strings.NewReader(info + answer + info + "MSG inbox 1 0\r\n\r\n"))
		for _, want := range []int{want, loadgen.StatusOK} {
			if got, err := (nats{}).NewCodec(1, 8).Response(r); got != want || err != nil {
				t.Errorf("%q: got %d, %v, want %d", answer, got, err, want)
			}
		}
	}
}

func TestABatchHasALineForEachKey(t *testing.T) {
	t.Parallel()
	keys := several{loadgen.Numbered("key-", 7)}
	for op, value := range map[loadgen.Op]int{loadgen.Get: 0, loadgen.Put: 100} {
		s := batches{}.NewCodec(len(keys.Append(nil, 0)), 100)
		s.Request(op, keys.Append(nil, 0), 1)
		asked := keys.Append(nil, 3)
		req, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(s.Request(op, asked, stamp))))
		if err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(req.Body)
		for i := range together {
			lines.Scan()
			var o struct{ Key, Value string }
			err := json.Unmarshal(lines.Bytes(), &o)
			if want := string(asked[i*16:][:16]); err != nil || o.Key != want || len(o.Value) != value || value > 0 && !strings.HasPrefix(o.Value, "61626364") {
				t.Errorf("%v: line %d is %+v, %v, want the key %s", op, i, o, err, want)
			}
		}
		if lines.Scan() || req.URL.Query().Get("op") != strings.ToLower(op.String()) {
			t.Errorf("%v: the request to %s goes on with %q", op, req.URL, lines.Text())
		}
	}
	good := strings.Repeat("{\"status\":200,\"etag\":\"7\"}\n", together-1)
	for last, want := range map[string]int{`{"status":200,"found":false}`: loadgen.StatusOK, `{"status":503}`: http.StatusServiceUnavailable} {
		body := good + last + "\n"
		answer := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		if got, err := (batches{}).NewCodec(1600, 8).Response(bufio.NewReader(strings.NewReader(answer))); got != want || err != nil {
			t.Errorf("%s: got %d, %v, want %d", last, got, err, want)
		}
	}
}
