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

// testNonce is "abcdefgh" in little-endian order.
const testNonce = 0x6867666564636261

// encodeRequest returns a codec's second request, to check that it overwrites the first.
func encodeRequest(p loadgen.Protocol, op loadgen.Op, key string, valueBytes int) string {
	codec := p.NewCodec(len(key), valueBytes)
	codec.Request(op, []byte(strings.Repeat("x", len(key))), 1)
	return string(codec.Request(op, []byte(key), testNonce))
}

func TestRedisCodec(t *testing.T) {
	t.Parallel()
	put, before := encodeRequest(redisProtocol{}, loadgen.Put, "key-7", 10), "*3\r\n$3\r\nSET\r\n$5\r\nkey-7\r\n$10\r\nabcdefgh"
	if !strings.HasPrefix(put, before) || len(put) != len(before)+len("??\r\n") {
		t.Errorf("PUT: got %q, want %q and two more bytes", put, before)
	}
	if got, want := encodeRequest(redisProtocol{}, loadgen.Get, "key-7", 10), "*2\r\n$3\r\nGET\r\n$5\r\nkey-7\r\n"; got != want {
		t.Errorf("GET: got %q, want %q", got, want)
	}
	for response, want := range map[string]int{
		"+OK\r\n": loadgen.StatusOK, "$5\r\nhe\r\nl\r\n": loadgen.StatusOK, "$-1\r\n": http.StatusNotFound, "-LOADING\r\n": http.StatusServiceUnavailable,
	} {
		r := bufio.NewReader(strings.NewReader(response + "+OK\r\n"))
		for _, want := range []int{want, loadgen.StatusOK} {
			if got, err := (redisProtocol{}).NewCodec(1, 8).Response(r); got != want || err != nil {
				t.Errorf("%q: got %d, %v, want %d", response, got, err, want)
			}
		}
	}
}

func TestEtcdCodecEncodesBase64(t *testing.T) {
	t.Parallel()
	for _, valueBytes := range []int{8, 9, 10, 100} { // with and without base64 padding
		for op, path := range map[loadgen.Op]string{loadgen.Get: "/v3/kv/range", loadgen.Put: "/v3/kv/put"} {
			req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(encodeRequest(etcdProtocol{}, op, "key-7", valueBytes))))
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(req.Body)
			if err != nil {
				t.Fatal(err)
			}
			var sent struct{ Key, Value []byte }
			if err := json.Unmarshal(body, &sent); err != nil || req.URL.Path != path || string(sent.Key) != "key-7" {
				t.Errorf("%v: got %s of %q, %v", op, req.URL.Path, sent.Key, err)
			}
			if op == loadgen.Put && (len(sent.Value) != valueBytes || !strings.HasPrefix(string(sent.Value), "abcdefgh")) {
				t.Errorf("put: got the value %q, want %d bytes that begin with the nonce", sent.Value, valueBytes)
			}
		}
	}
}

func TestNATSCodec(t *testing.T) {
	t.Parallel()
	put := regexp.MustCompile(`(?s)^PUB \$KV\.bench\.key-7 (inbox\.\w+) 10\r\nabcdefgh.{1,2}\r\n$`).FindStringSubmatch(encodeRequest(natsProtocol{}, loadgen.Put, "key-7", 10))
	get := regexp.MustCompile(`^PUB \$JS\.API\.DIRECT\.GET\.KV_bench\.\$KV\.bench\.key-7 (inbox\.\w+) 0\r\n\r\n$`)
	if put == nil || !get.MatchString(encodeRequest(natsProtocol{}, loadgen.Get, "key-7", 10)) {
		t.Errorf("got %q and %q", encodeRequest(natsProtocol{}, loadgen.Put, "key-7", 10), encodeRequest(natsProtocol{}, loadgen.Get, "key-7", 10))
	}
	if first := string(natsProtocol{}.NewCodec(5, 10).Request(loadgen.Get, []byte("key-7"), 0)); !strings.HasPrefix(first, "CONNECT {") || !strings.Contains(first, "\r\nSUB inbox.") {
		t.Errorf("a connection begins with %q", first)
	}
	const info = "INFO {}\r\nPING\r\n"
	for response, want := range map[string]int{
		"MSG inbox 1 10\r\n{\"seq\":\r\n}\r\n":                             loadgen.StatusOK,
		"MSG inbox 1 16\r\n{\"error\":{\"c\":1}\r\n":                       http.StatusServiceUnavailable,
		"HMSG inbox 1 22 27\r\nNATS/1.0\r\nA: bcdef\r\n\r\nvalue\r\n":      loadgen.StatusOK,
		"HMSG inbox 1 34 34\r\nNATS/1.0 404 Message Not Found\r\n\r\n\r\n": http.StatusNotFound,
	} {
		r := bufio.NewReader(strings.NewReader(info + response + info + "MSG inbox 1 0\r\n\r\n"))
		for _, want := range []int{want, loadgen.StatusOK} {
			if got, err := (natsProtocol{}).NewCodec(1, 8).Response(r); got != want || err != nil {
				t.Errorf("%q: got %d, %v, want %d", response, got, err, want)
			}
		}
	}
}

func TestBatchCodecEncodesOneLinePerKey(t *testing.T) {
	t.Parallel()
	keys := keyBatches{loadgen.Numbered("key-", 7)}
	for op, value := range map[loadgen.Op]int{loadgen.Get: 0, loadgen.Put: 100} {
		codec := batchProtocol{}.NewCodec(len(keys.Append(nil, 0)), 100)
		codec.Request(op, keys.Append(nil, 0), 1)
		sent := keys.Append(nil, 3)
		req, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(codec.Request(op, sent, testNonce))))
		if err != nil {
			t.Fatal(err)
		}

		lines := bufio.NewScanner(req.Body)
		for i := range batchSize {
			lines.Scan()
			var o struct{ Key, Value string }
			err := json.Unmarshal(lines.Bytes(), &o)
			lacksNonce := value > 0 && !strings.HasPrefix(o.Value, "61626364")
			if want := string(sent[i*16:][:16]); err != nil || o.Key != want || len(o.Value) != value || lacksNonce {
				t.Errorf("%v: line %d is %+v, %v, want the key %s", op, i, o, err, want)
			}
		}
		if lines.Scan() || req.URL.Query().Get("op") != strings.ToLower(op.String()) {
			t.Errorf("%v: the request to %s goes on with %q", op, req.URL, lines.Text())
		}
	}

	good := strings.Repeat("{\"status\":200,\"etag\":\"7\"}\n", batchSize-1)
	for last, want := range map[string]int{`{"status":200,"found":false}`: loadgen.StatusOK, `{"status":503}`: http.StatusServiceUnavailable} {
		body := good + last + "\n"
		response := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		if got, err := (batchProtocol{}).NewCodec(1600, 8).Response(bufio.NewReader(strings.NewReader(response))); got != want || err != nil {
			t.Errorf("%s: got %d, %v, want %d", last, got, err, want)
		}
	}
}
