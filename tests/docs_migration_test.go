package tests

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestLongMigrationFromEtcdAndConsul runs the commands of docs/guides/migration.md. etcdctl and consul are stubs
// that print recorded output of the real programs.
func TestLongMigrationFromEtcdAndConsul(t *testing.T) {
	t.Parallel()
	harness.Need(t, "jq")
	n := harness.Start(t, "peer1")
	programs := harness.Dir(t, "programs")
	for name, text := range map[string]string{
		"etcdctl": `{"header":{"revision":3},"kvs":[{"key":"Y29uZmlnL2E=","create_revision":2,"mod_revision":2,"version":1,"value":"w6kgMQ=="},` +
			`{"key":"Y29uZmlnL2I=","create_revision":3,"mod_revision":3,"version":1,"value":"/wA="}],"count":2}`,
		"consul": `[{"key":"app/dir/","flags":0,"value":""},{"key":"app/x","flags":0,"value":"aGVsbG8="}]`,
	} {
		must(t, os.WriteFile(filepath.Join(programs, name), fmt.Appendf(nil, "#!/bin/sh\ncat <<'END'\n%s\nEND\n", text), 0o755))
	}
	page, err := os.ReadFile("../docs/guides/migration.md")
	must(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "etcdctl ") || strings.HasPrefix(line, "consul ") {
			runShellAgainst(t, n, "PATH="+programs+":$PATH; "+line)
		}
	}
	for key, value := range map[string]string{"config/a": "é 1", "config/b": "\xff\x00", "app/dir/": "", "app/x": "hello"} {
		expectOutput(t, n, value, "get", key)
	}
}

// runShellAgainst runs a shell command line in which dht connects to the node.
func runShellAgainst(t *testing.T, n *harness.Node, line string) {
	t.Helper()
	if r := harness.Shell(t, `dht() { "$0" "$@" --addr `+n.Address()+`; }; `+line); r.Exit != exitOK {
		t.Fatalf("%s: exit status %d, and it printed %q and %q", line, r.Exit, r.Stdout, r.Stderr)
	}
}

func TestLongMigrationFromRedis(t *testing.T) {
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
`)
	must(t, fill.Run())
	runShellAgainst(t, n, "python3 ../docs/examples/from_redis.py localhost:"+port+" | dht import -")
	for key, value := range map[string]string{
		"two\nlines": "1", "ends": "anna", "binary": "\xff\x00\r\n", "empty": "", "hash": `{"name": "Ada", "born": "1815"}`,
		"board": `{"anna": "7", "bert": "9.5"}`, "list": `["x", "é", "x"]`, "set": `["one"]`,
	} {
		expectOutput(t, n, value, "get", key)
	}
	if r := harness.Shell(t, "curl -sI "+n.Address()+"/db/ends"); !strings.Contains(strings.ToLower(r.Stdout), "dht-ttl: ") {
		t.Errorf("the key has no time to live: %s", r.Stdout)
	}
}

// TestImportHelpExamplesRun runs the pipelines that dht import --help shows.
func TestImportHelpExamplesRun(t *testing.T) {
	t.Parallel()
	harness.Need(t, "jq", "python3")
	n := harness.Start(t, "peer1")
	file := filepath.Join(harness.Dir(t, "own"), "file")
	for program, c := range map[string]struct{ data, want string }{
		"jq":      {"[{\"id\":1,\n\"name\":\"Zoë\"}]", `{"id":1,"name":"Zoë"}`},
		"python3": {"\uFEFFid,name\r\n1,\"says \"\"hi\"\",\nand goes\"\r\n", `{"id": "1", "name": "says \"hi\",\nand goes"}`},
	} {
		must(t, os.WriteFile(file, []byte(c.data), 0o600))
		help := harness.Exec(t, "", "import", "--help").Stdout
		_, rest, _ := strings.Cut(help, "  "+program+" ")
		line, _, _ := strings.Cut(rest, "\n")
		runShellAgainst(t, n, program+" "+strings.Replace(line, "FILE", file, 1))
		expectOutput(t, n, c.want, "get", "people/1")
	}
}
