//go:build e2e

package sdk_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestEverySDKMethodWorksWithTokenAndTLS calls every method against a node that requires a token and TLS.
func TestEverySDKMethodWorksWithTokenAndTLS(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "web", "read:", "write:")
	env := []string{"DHT_CA=" + ca.File("ca.crt"), "NODE_EXTRA_CA_CERTS=" + ca.File("ca.crt"), "DHT_TOKEN=" + tokens.ByName["web"]}
	inEachLanguage(t, scriptLanguages+" "+muxLanguage, env, func(t *testing.T, d *driver) {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{
			"--partitions", "4", "--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
		dst := target{Nodes: []string{"https://" + n.Address()}}
		d.expect(t, target{Nodes: dst.Nodes, Token: "wrong"}, "get", args{"key": "k"}, "TableError")
		expect := func(want, name string, with args) {
			t.Helper()
			d.expect(t, dst, name, with, want)
		}
		put := func(with args) (version json.RawMessage) {
			t.Helper()
			result, end := d.do(t, dst, "put", with)
			if end != "" {
				t.Fatalf("put %v: %s", with, end)
			}
			return json.RawMessage(result)
		}
		record := func(key, value string, version json.RawMessage, ttl string) string {
			return fmt.Sprintf(`{"key":%q,"value":%q,"version":%s,"ttl":%s}`, key, value, version, ttl)
		}

		// expectTTL calls a method that returns k with the value v2. Its TTL has counted down since setAt.
		expectTTL := func(version json.RawMessage, ttl int, setAt time.Time, name string, with args) {
			t.Helper()
			got, end := d.do(t, dst, name, with)
			for elapsed := range int(time.Since(setAt).Round(time.Second).Seconds()) + 1 { // as nodes round it
				if got == record("k", "v2", version, strconv.Itoa(ttl-elapsed)) {
					return
				}
			}
			t.Errorf("%s %v: got %s %s, want version %s with the rest of %d s", name, with, got, end, version, ttl)
		}

		expect("null", "get", args{"key": "k"})
		first := put(args{"key": "k", "value": "v1", "absent": true})
		expect("ConditionFailed", "put", args{"key": "k", "value": "v2", "absent": true})
		setAt := time.Now()
		second := put(args{"key": "k", "value": "v2", "version": first, "ttl": 500})
		expect("ConditionFailed", "put", args{"key": "k", "value": "v3", "version": first})
		expectTTL(second, 500, setAt, "get", args{"key": "k"})
		setAt = time.Now()
		expect("null", "renew", args{"key": "k", "ttl": 900, "version": second})
		expectTTL(second, 900, setAt, "get", args{"key": "k"})
		expect("ConditionFailed", "delete", args{"key": "k", "version": first})

		seen := json.RawMessage(record("k", "v2", second, "900"))
		expectTTL(second, 900, setAt, "wait", args{"key": "k", "seen": seen, "timeout": 0})
		waiting := d.start(t, dst, "wait", args{"key": "k", "seen": seen})
		expect("true", "delete", args{"key": "k", "version": second})
		if got, end := waiting.next(t); got != "null" {
			t.Errorf("wait for a delete: got %s %s, want null", got, end)
		}
		expect("false", "delete", args{"key": "k"})
		expect("ConditionFailed", "renew", args{"key": "k", "ttl": 900})

		expect("2", "add", args{"key": "hits", "by": 2, "max": 2, "ttl": 500})
		expect("ConditionFailed", "add", args{"key": "hits", "by": 1, "max": 2})
		if _, end := d.do(t, dst, "add", args{"key": "hits", "by": -3, "min": 0}); !strings.Contains(end, "stays 2") {
			t.Errorf("add beyond a limit: got %s, want the number", end)
		}
		put(args{"key": "hits", "value": "many", "ttl": "keep"})
		if got, end := d.do(t, dst, "get", args{"key": "hits"}); !strings.Contains(got, "many") || strings.Contains(got, "null") {
			t.Errorf("a value that keeps the time to live: got %s %s", got, end)
		}
		expect("TableError", "add", args{"key": "hits", "by": 1})

		odd := json.RawMessage(`"a?&+ %\udcff"`) // a lone surrogate stands for the byte 0xff
		put(args{"key": odd, "value": "v"})
		put(args{"key": "💀", "value": "v"})
		for _, key := range []string{"a?&+ %\xff", "💀"} {
			if got, _, err := n.Get(key); err != nil || got != "v" {
				t.Errorf("the node has %q for the key %q, %v, want v", got, key, err)
			}
		}
		expect(fmt.Sprintf("[%s]", odd), "keys", args{"prefix": "a?&+ %"})
		expect("[]", "keys", args{"prefix": "a", "after": odd})
		expect("1", "count", args{"prefix": "a?&+ %"})
		expect("0", "count", args{"prefix": "nobody"})

		var operations []args // more than fit into one request
		for i := range 2500 {
			operations = append(operations, args{"op": "put", "key": fmt.Sprintf("many/%d", i%2000), "value": strconv.Itoa(i)})
		}
		if results, end := d.do(t, dst, "batch", args{"operations": operations}); strings.Count(results, ",") != 2499 || strings.Contains(results, `"`) {
			t.Errorf("batch: got %.200s %s, want 2500 versions", results, end)
		}
		if keys, end := d.do(t, dst, "keys", args{"prefix": "many/"}); strings.Count(keys, ",") != 1999 {
			t.Errorf("got %d keys %s, want 2000", strings.Count(keys, ",")+1, end)
		}
		expect(`["many/"]`, "keys", args{"prefix": "m", "delimiter": "/"})
		expect(`["many/10","many/100"]`, "keys", args{"prefix": "many/", "after": "many/1", "limit": 2})
		last := put(args{"key": "many/1999", "value": "last"})
		expect("["+record("many/1999", "last", last, "null")+"]", "records", args{"prefix": "many/1999"})
	})
}

// TestSDKsTrustCACreatedAsDocumented runs the openssl commands of the manual. Python 3.13 verifies as -x509_strict does.
func TestSDKsTrustCACreatedAsDocumented(t *testing.T) {
	t.Parallel()
	harness.Need(t, "openssl")
	script := "NAME=node ADDRESS=127.0.0.1,DNS:localhost\n"
	for _, block := range harness.ReadPage(t, "docs/operations/production.md").Blocks {
		if start := strings.Index(block.Text, "openssl req"); start >= 0 {
			script += block.Text[start:] + "\n"
		}
	}
	cmd := exec.Command("sh", "-ec", script+"openssl verify -x509_strict -CAfile ca.crt node.crt")
	cmd.Dir = harness.Dir(t, "ca")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	file := func(name string) string { return filepath.Join(cmd.Dir, name) }
	n := harness.Start(t, "peer1", "--partitions", "4", "--tls-cert", file("node.crt"), "--tls-key", file("node.key"))
	inEachLanguage(t, allLanguages, []string{"DHT_CA=" + file("ca.crt"), "NODE_EXTRA_CA_CERTS=" + file("ca.crt")}, func(t *testing.T, d *driver) {
		d.expect(t, target{Nodes: []string{"https://" + n.Address()}}, "add", args{"key": d.language, "by": 1}, "1")
	})
}

// TestSDKSendsNoTokenWithoutTLS sets DHT_CA, which implies TLS as it does for the dht command.
func TestSDKSendsNoTokenWithoutTLS(t *testing.T) {
	t.Parallel()
	env := []string{"DHT_TOKEN=secret", "DHT_CA=testdata/no.crt"}
	inEachLanguage(t, nodeEntries, env, func(t *testing.T, d *driver) {
		nodes := newFakeCluster(t, "200 v")
		d.expect(t, target{Nodes: nodes.nodes[:1], Timeout: 1}, "get", args{"key": "k"}, "TableError")
		if got := nodes.requests(); got != "" {
			t.Errorf("a node got %s without TLS", got)
		}
	})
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

// TestPythonAndJavaScriptClientSuitesPass runs the clients' tests for features such as fork, pickle, BigInt and URL.
func TestPythonAndJavaScriptClientSuitesPass(t *testing.T) {
	t.Parallel()
	withEachScript(t, "python_test.py", "javascript_test.mjs", func(t *testing.T, clients, script string) {
		n := harness.Start(t, "peer1", "--partitions", "4")
		runScript(t, clients, []string{"DHT_ADDR=" + n.Address(), "PYTHONWARNINGS=error"}, script)
	})
}

// With --preload, gunicorn imports the application before gevent patches the socket and TLS classes.
func TestPythonClientWorksWhenCreatedBeforeGeventPatch(t *testing.T) {
	t.Parallel()
	harness.Need(t, "gunicorn")
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--partitions", "4", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer listener.Close()
	socket, err := listener.File()
	must(t, err)
	defer socket.Close()

	cmd := exec.CommandContext(t.Context(), "gunicorn", "--worker-class", "gevent", "--preload", "--bind", "fd://3", "wsgi")
	cmd.Dir, cmd.ExtraFiles, cmd.Stderr = "testdata", []*os.File{socket}, t.Output()
	cmd.Env = append(os.Environ(), "PYTHONPATH="+servedClients(t), "PYTHONDONTWRITEBYTECODE=1",
		"DHT_ADDR="+n.Address(), "DHT_CA="+ca.File("ca.crt"))
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // which ends the worker, too
	cmd.WaitDelay = time.Minute
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it was interrupted

	client := http.Client{Timeout: time.Minute}
	resp, err := client.Get("http://" + listener.Addr().String())
	must(t, err)
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); string(body) != "1" {
		t.Errorf("got %s, %v, want the first hit", body, err)
	}
}

// Editors on Windows save a token with a byte order mark (BOM) and CR LF.
func TestSDKTokenIgnoresBOMAndCarriageReturn(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path, "--partitions", "4"}})
	saved := "\uFEFF" + tokens.ByName["admin"] + "\r"
	inEachLanguage(t, allLanguages, []string{"DHT_TOKEN=" + saved, "DHT_CA=\r", "DHT_CERT=\r"}, func(t *testing.T, d *driver) {
		d.expect(t, target{Nodes: []string{n.Address()}, Token: saved + "\n"}, "delete", args{"key": "none"}, "false")
	})
}

func TestSDKRejectsUnboundedResponse(t *testing.T) {
	t.Parallel()
	address := harness.ServeLongLines(t)
	inEachLanguage(t, soak.Size("python3 "+nodeEntries, scriptLanguages), nil, func(t *testing.T, d *driver) {
		dst := target{Nodes: []string{address}}
		d.expect(t, dst, "follow", args{"prefix": ""}, "TableError")
		if _, end := d.do(t, dst, "delete", args{"key": "k"}); !strings.HasPrefix(end, "Unknown") || !strings.Contains(end, "limit") {
			t.Errorf("delete: got %q, want Unknown because of the limit", end)
		}
	})
}

// If only some branches of an update function return a key, TypeScript infers undefined for that key in the other
// branches. The client's types must accept this.
func TestTypeScriptAcceptsUpdateCallbackReturningDifferentKeys(t *testing.T) {
	t.Parallel()
	harness.Need(t, "tsc")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "tsc", "--strict", "--noEmit", "--allowJs", "--skipLibCheck",
		"--module", "nodenext", "--target", "es2026", "testdata/types.mts")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestAllSDKsReturnSameRangeListingsAndWatchEvents(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	for _, key := range []string{"a", "b", "c", "d"} {
		must(t, n.Put(key, "v"))
	}

	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		dst := target{Nodes: []string{n.Address()}}
		d.expect(t, dst, "keys", args{"before": "c", "reverse": false}, `["a","b"]`)
		d.expect(t, dst, "keys", args{"reverse": true, "limit": 2}, `["d","c"]`)
		d.expect(t, dst, "keys", args{"after": "a", "before": "d", "reverse": true}, `["c","b"]`)
		d.expect(t, dst, "keys", args{"after": "d", "before": "a"}, `[]`)
		d.expect(t, dst, "keys", args{"start": "b", "before": "d"}, `["b","c"]`)
		d.expect(t, dst, "keys", args{"start": "b", "reverse": true}, `["d","c","b"]`)
		if d.language != "go" {
			records, end := d.do(t, dst, "records", args{"start": "d"})
			if !strings.HasPrefix(records, `[{"key":"d"`) {
				t.Errorf("records from d: got %s %s", records, end)
			}
		}

		d.start(t, dst, "follow", args{"prefix": "a"}).await(t, `{"a":"v"}`)
		d.start(t, dst, "watch", args{"prefix": "a"}).await(t, `"put:a:v"`)
		d.expect(t, dst, "watch", args{"since": "yesterday"}, "TableError")
	})
}
