//go:build e2e

package docs_test

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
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
	for _, program := range []string{"etcdctl get", "consul kv export"} {
		runShellAgainst(t, n, "cd '"+programs+"'; PATH=$PWD:$PATH; "+migrationRecipe(t, program))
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
	const export = `[{"key":"icon","value":"/wA=","base64":true},{"key":"a","value":"text","base64":false},{"key":"b","value":"text"},
		{"key":"soon","value":"v","expiration_ttl":600},{"key":"later","value":"v","expiration":4000000000},
		{"key":"expired","value":"v","expiration":1700000000}]`
	must(t, os.WriteFile(filepath.Join(dir, "kv.json"), []byte(export), 0o600))

	runShellAgainst(t, n, "cd '"+dir+"'; "+migrationRecipe(t, " kv.json "))
	expectExpiringKeys(t, n, "later", "soon")
	for key, value := range map[string]string{"icon": "\xff\x00", "a": "text", "b": "text"} {
		harness.ExpectOutput(t, n, value, "get", key)
	}
	harness.ExpectOutput(t, n, "a\nb\nicon\nlater\nsoon\n", "keys")
}

func TestMigrationFromDynamoDBKeepsEveryLiveRow(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	n := harness.Start(t, "peer1")
	dir := harness.Dir(t, "export")
	const longRow = `{"id":12345678901234567891,"price":0.10000000000000000001}`
	rows := fmt.Sprintf(`{"id":"zero","ttl":0}
{"id":"negative","ttl":-1}
{"id":"text","ttl":"never"}
{"id":"expired","ttl":%d}
{"id":"expiring","ttl":%d}
`, time.Now().Unix()-3600, time.Now().Unix()+3600)
	must(t, os.WriteFile(filepath.Join(dir, "rows.ndjson"), []byte(rows+longRow), 0o600))
	must(t, os.Symlink(harness.Path(t, "docs"), filepath.Join(dir, "docs"))) // as in a clone

	runShellAgainst(t, n, "cd '"+dir+"'; "+migrationRecipe(t, " rows.ndjson "))
	harness.ExpectOutput(t, n, "12345678901234567891\nexpiring\nnegative\ntext\nzero\n", "keys")
	harness.ExpectOutput(t, n, longRow, "get", "12345678901234567891")
	expectExpiringKeys(t, n, "expiring")
}

// migrationRecipe returns the first shell code block of docs/guides/migration.md that contains text.
func migrationRecipe(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/migration.md")
	must(t, err)
	for _, rest := range strings.Split(string(page), "```sh\n")[1:] {
		if code, _, _ := strings.Cut(rest, "```"); strings.Contains(code, text) {
			return code
		}
	}
	t.Fatalf("the migration guide has no code block with %q", text)
	return ""
}

// expectExpiringKeys fails the test unless exactly these keys have a TTL.
func expectExpiringKeys(t *testing.T, n *harness.Node, want ...string) {
	t.Helper()
	var got []string
	for line := range strings.Lines(harness.RunCLI(t, n, harness.ExitOK, "export").Stdout) {
		r, err := record.Parse([]byte(line))
		must(t, err)
		if r.TTL > 0 {
			got = append(got, r.Key)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the keys with a TTL: got %q, want %q", got, want)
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
		address := startFakeRedis(t, map[string]string{"TYPE": "+string\r\n", "GET": c.value}, c.exit != harness.ExitOK)
		if r := fromRedis(t, address); r.Exit != c.exit || r.Stdout != c.want || strings.Contains(r.Stderr, "Traceback") {
			t.Errorf("%s: got %+v, want exit status %d and %q", what, r, c.exit, c.want)
		}
	}
}

func TestRedisExportFailsForExpiringFieldOrStaleReplica(t *testing.T) {
	t.Parallel()
	harness.Need(t, "python3")
	for _, c := range []struct{ command, response, wantError string }{
		{"HPTTL", "*1\r\n:5000\r\n", "some of its fields expire"},
		{"INFO", "+master_link_status:down\r\n", "has lost its primary"},
		{"HPTTL", "*1\r\n:-1\r\n", ""},
		{"HPTTL", "-ERR unknown command 'HPTTL'\r\n", ""},
	} {
		responses := map[string]string{"TYPE": "+hash\r\n", "HGETALL": "*2\r\n+f\r\n+v\r\n", c.command: c.response}
		r := fromRedis(t, startFakeRedis(t, responses, false))
		succeeds := c.wantError == ""
		if (r.Exit == harness.ExitOK) != succeeds || (r.Stdout != "") != succeeds || !strings.Contains(r.Stderr, c.wantError) {
			t.Errorf("if %s returns %q: got %+v, want the error %q", c.command, c.response, r, c.wantError)
		}
	}
}

// startFakeRedis serves one connection to a database with the key k, and returns its address. responses has the response to
// each command that reads k, and overrides the others.
func startFakeRedis(t *testing.T, responses map[string]string, hangsUpAfterGet bool) string {
	all := map[string]string{"SCAN": "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n", "PTTL": ":0\r\n", "INFO": "$0\r\n\r\n"}
	maps.Copy(all, responses)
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
			io.WriteString(conn, all[words.Text()])
			if words.Text() == "GET" && hangsUpAfterGet {
				return
			}
		}
	}()
	return listener.Addr().String()
}
