//go:build e2e

package docs_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestMigrationFromEtcdAndConsul runs the commands of docs/guides/migration.md. etcdctl and consul are stubs
// that print recorded output of the real programs.
func TestMigrationFromEtcdAndConsul(t *testing.T) {
	t.Parallel()
	harness.Need(t, "jq")
	n := harness.Start(t, "peer1")
	programs := harness.Dir(t, "programs")
	for name, text := range map[string]string{
		"etcdctl": `{"header":{"revision":3},"kvs":[{"key":"Y29uZmlnL2E=","create_revision":2,"mod_revision":2,"version":1,"value":"w6kgMQ=="},` +
			`{"key":"Y29uZmlnL2I=","create_revision":3,"mod_revision":3,"version":1,"value":"/wA="},` +
			`{"key":"Y29uZmlnL2VtcHR5","create_revision":4,"mod_revision":4,"version":1},` +
			`{"key":"bG9jaw==","create_revision":5,"mod_revision":5,"version":1,"value":"bWU=","lease":7587869753155461381}],"count":4}`,
		"consul": `[{"key":"app/dir/","flags":0,"value":""},{"key":"app/x","flags":0,"value":"aGVsbG8="}]`,
	} {
		must(t, os.WriteFile(filepath.Join(programs, name), fmt.Appendf(nil, "#!/bin/sh\ncat <<'END'\n%s\nEND\n", text), 0o755))
	}
	page, err := os.ReadFile("../../../docs/guides/migration.md")
	must(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "etcdctl ") || strings.HasPrefix(line, "consul ") {
			runShellAgainst(t, n, "PATH="+programs+":$PATH; "+line)
		}
	}
	for key, value := range map[string]string{"config/a": "é 1", "config/b": "\xff\x00", "app/dir/": "", "app/x": "hello"} {
		harness.ExpectOutput(t, n, value, "get", key)
	}
	harness.ExpectOutput(t, n, "app/dir/\napp/x\nconfig/a\nconfig/b\nconfig/empty\n", "keys") // and not the leased key
}

func TestMigrationFromCloudflareDecodesOnlyMarkedValues(t *testing.T) {
	t.Parallel()
	harness.Need(t, "jq")
	n := harness.Start(t, "peer1")
	dir := harness.Dir(t, "export")
	const export = `[{"key":"icon","value":"/wA=","base64":true},{"key":"a","value":"text","base64":false},{"key":"b","value":"text"}]`
	must(t, os.WriteFile(filepath.Join(dir, "kv.json"), []byte(export), 0o600))
	page, err := os.ReadFile("../../../docs/guides/migration.md")
	must(t, err)

	for line := range strings.Lines(string(page)) {
		if strings.Contains(line, " kv.json ") {
			runShellAgainst(t, n, "cd '"+dir+"'; "+line)
		}
	}
	for key, value := range map[string]string{"icon": "\xff\x00", "a": "text", "b": "text"} {
		harness.ExpectOutput(t, n, value, "get", key)
	}
}

// runShellAgainst runs a shell command line in which dht connects to the node.
func runShellAgainst(t *testing.T, n *harness.Node, line string) {
	t.Helper()
	if r := harness.Shell(t, `dht() { "$0" "$@" --addr `+n.Address()+`; }; `+line); r.Exit != harness.ExitOK {
		t.Fatalf("%s: exit status %d, and it printed %q and %q", line, r.Exit, r.Stdout, r.Stderr)
	}
}

func TestMigrationFromRedis(t *testing.T) {
	t.Parallel()
	harness.Need(t, "redis-server", "redis-cli", "python3", "curl")
	n := harness.Start(t, "peer1")
	port := fmt.Sprint(harness.FreePort(t))
	server := exec.Command("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "")
	must(t, server.Start())
	t.Cleanup(func() { server.Process.Kill(); server.Wait() })
	harness.Await(t, 10*time.Second, "Redis responds", func() error { return exec.Command("redis-cli", "-p", port, "ping").Run() })

	fill := exec.Command("redis-cli", "-p", port)
	fill.Stdin = strings.NewReader(`
set "two\nlines" 1
set ends anna EX 500
set binary "\xff\x00\r\n"
set empty ""
hset hash name Ada born 1815
zadd board 7 anna 9.5 bert
rpush list x é x
sadd set one
acl setuser anna on >p@ss/word ~* +@all
select 2
set other 2
`)
	must(t, fill.Run())

	runShellAgainst(t, n, "python3 ../../../docs/examples/from_redis.py localhost:"+port+" | dht import -")
	for key, value := range map[string]string{
		"two\nlines": "1", "ends": "anna", "binary": "\xff\x00\r\n", "empty": "", "hash": `{"name": "Ada", "born": "1815"}`,
		"board": `{"anna": "7", "bert": "9.5"}`, "list": `["x", "é", "x"]`, "set": `["one"]`,
	} {
		harness.ExpectOutput(t, n, value, "get", key)
	}
	if r := harness.Shell(t, "curl -sI "+n.Address()+"/db/ends"); !strings.Contains(strings.ToLower(r.Stdout), "dht-ttl: ") {
		t.Errorf("the key has no time to live: %s", r.Stdout)
	}

	if r := fromRedis(t, "localhost:"+port); r.Exit != harness.ExitOK || !strings.Contains(r.Stderr, "database 2 is left out (keys: 1)") {
		t.Errorf("another database has keys: got %+v", r)
	}
	if r := fromRedis(t, "redis://anna:p%40ss%2Fword@localhost:"+port+"/2"); r.Exit != harness.ExitOK || r.Stdout != `{"key": "other", "value": "2"}`+"\n" {
		t.Errorf("a URL with a user and a database: got %+v", r)
	}
	for _, address := range []string{"redis://anna:sesame@localhost:" + port, "redis://anna:sesame/x@localhost:" + port} {
		if r := fromRedis(t, address); r.Exit == harness.ExitOK || r.Stdout != "" || strings.Contains(r.Stderr, "sesame") {
			t.Errorf("%s: got %+v, want an error without the password", address, r)
		}
	}
}

func fromRedis(t *testing.T, address string) harness.Result {
	t.Helper()
	return harness.Shell(t, `python3 ../../../docs/examples/from_redis.py "$1"`, address)
}

// from_redis.py must not export a truncated value, or drop the TTL of a key that is about to expire. A stub plays
// Redis.
func TestRedisExportNeverTruncatesValueOrDropsTTL(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	for what, c := range map[string]struct {
		value, want string
		exit        int
	}{
		"Redis hangs up in a value":  {"$5000\r\n" + strings.Repeat("x", 491), "", 1},
		"Redis hangs up in a length": {"$50", "", 1},
		"the key is about to expire": {"$1\r\nv\r\n", `{"key": "k", "value": "v", "ttl": 1}` + "\n", harness.ExitOK},
	} {
		responses := map[string]string{
			"SELECT": "+OK\r\n", "SCAN": "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n", "TYPE": "+string\r\n", "PTTL": ":0\r\n",
			"GET": c.value, "INFO": "$0\r\n\r\n",
		}

		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		t.Cleanup(func() { listener.Close() })
		go func() {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			for words := bufio.NewScanner(conn); words.Scan(); {
				io.WriteString(conn, responses[words.Text()])
				if words.Text() == "GET" && c.exit != harness.ExitOK {
					return
				}
			}
		}()

		if r := fromRedis(t, listener.Addr().String()); r.Exit != c.exit || r.Stdout != c.want || strings.Contains(r.Stderr, "Traceback") {
			t.Errorf("%s: got %+v, want exit status %d and %q", what, r, c.exit, c.want)
		}
	}
}
