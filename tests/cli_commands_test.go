package tests

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Exit statuses that scripts rely on.
const (
	exitOK              = 0
	exitFailure         = 1 // nothing took effect
	exitUsage           = 2 // the command line is invalid
	exitNotFound        = 3 // the key has no value
	exitConditionFailed = 4 // a conditional write failed, or another client holds the lock

	exitLockUnknown = 125 // dht lock: no node has reported who holds the lock
)

// runCLI runs a subcommand against a node and fails the test unless it exits with that status.
func runCLI(t *testing.T, n *harness.Node, status int, args ...string) harness.Result {
	t.Helper()
	r := harness.Exec(t, "", slices.Insert(slices.Clone(args), 1, "--addr", n.Address())...)
	if r.Exit != status {
		t.Errorf("dht %q: got exit status %d, want %d; it printed %q and %q", args, r.Exit, status, r.Stdout, r.Stderr)
	}
	if status != exitOK && strings.TrimSpace(r.Stderr) == "" {
		t.Errorf("dht %q: exit status %d, and nothing on the error output", args, status)
	}
	return r
}

// expectOutput runs a subcommand that must succeed and print exactly want.
func expectOutput(t *testing.T, n *harness.Node, want string, args ...string) {
	t.Helper()
	if r := runCLI(t, n, exitOK, args...); r.Stdout != want {
		t.Errorf("dht %q: printed %q, want %q", args, r.Stdout, want)
	}
}

func TestCLIClusterCommands(t *testing.T) {
	t.Parallel()
	nodes := harness.StartAll(t, 2)
	expectOutput(t, nodes[0], "peer1\n", "peers")
	runCLI(t, nodes[1], exitOK, "join", nodes[0].Contact())
	expectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	expectOutput(t, nodes[1], "peer2\npeer1\n", "peers")
	pairs := harness.Numbered("key", 50).Union(harness.Pairs{"two\r\nlines": "", "50%": ""})
	harness.Load(t, pairs, nodes...)
	var local []string
	want := slices.Concat([]string{"50%25"}, harness.Numbered("key", 50).Keys(), []string{"two%0D%0Alines"})
	for _, n := range nodes {
		local = append(local, strings.Fields(runCLI(t, n, exitOK, "keys", "--local").Stdout)...)
		expectOutput(t, n, strings.Join(want, "\n")+"\n", "keys")
		expectOutput(t, n, "key-0040\nkey-0041\nkey-0042\nkey-0043\nkey-0044\nkey-0045\nkey-0046\nkey-0047\nkey-0048\nkey-0049\n", "keys", "key-004")
		expectOutput(t, n, "key-0007\tvalue 7 of key\n", "get", "-r", "key-0007")
	}
	if slices.Sort(local); !slices.Equal(local, want) {
		t.Errorf("keys --local: got %q, want %q", local, want)
	}
	for _, args := range [][]string{{"where", "k"}, {"top", "--help"}} {
		if r := runCLI(t, nodes[0], exitOK, args...); r.Stdout == "" {
			t.Errorf("dht %q printed nothing", args)
		}
	}
	runCLI(t, nodes[0], exitOK, "leave", "peer2")
	harness.CheckPeers(t, nodes[0])
	harness.CheckPeers(t, nodes[1])
	runCLI(t, nodes[0], exitFailure, "leave", "peer2")
	runCLI(t, nodes[1], exitOK, "join", nodes[0].Address())
	expectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	runCLI(t, nodes[1], exitOK, "leave")
	runCLI(t, nodes[1], exitFailure, "join", "dead:"+deadAddress(t))
	runCLI(t, nodes[1], exitUsage, "join", "garbage")
}

// TestCLILockDistinguishesHeldFromUnreachable acts as a cron job on two machines. Only exit status 4 means that the
// other machine runs the job.
func TestCLILockDistinguishesHeldFromUnreachable(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	awaitReadyz(t, n) // a node that is starting holds requests for longer than the job's timeout
	job := []string{"lock", "--timeout", "300ms", "nightly", "--", "echo", "done"}
	expectOutput(t, n, "done\n", job...)
	runCLI(t, n, exitOK, "put", "nightly", "the other machine")
	runCLI(t, n, exitConditionFailed, job...)
	must(t, n.Freeze())
	runCLI(t, n, exitLockUnknown, job...)
	must(t, n.Thaw())
	runCLI(t, n, exitConditionFailed, job...)
	n.Kill()
	runCLI(t, n, exitLockUnknown, job...)
}

// startInterceptingProxy returns the address of a proxy for n. It forwards a request unless intercept returns true.
func startInterceptingProxy(t *testing.T, n *harness.Node, intercept func(w http.ResponseWriter, r *http.Request) bool) string {
	t.Helper()
	to := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	to.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			to.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

const loginPage = "<html><body>Please log in</body></html>"

// TestCLIRejectsResponsesOfProxy uses a proxy that responds to everything itself, like a captive portal.
func TestCLIRejectsResponsesOfProxy(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	for _, status := range []int{http.StatusOK, http.StatusForbidden, http.StatusBadGateway, http.StatusGatewayTimeout} {
		address := startInterceptingProxy(t, n, func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(status)
			io.WriteString(w, loginPage)
			return true
		})
		for _, line := range []string{
			"get k", "get k --wait 1s", "get -r k", "put k v", "del k", "keys", "keys --local", "export", "where k", "lock --timeout 1s k -- echo locked",
			"peers", "status", "ready", "leave", "join p:localhost:1", "forget peer2", "backup -", "raft recover --yes",
		} {
			command, rest, _ := strings.Cut(line, " ")
			r := harness.Exec(t, "", append([]string{command, "--addr", address}, strings.Fields(rest)...)...)
			if r.Exit == exitOK || r.Exit == exitNotFound || r.Stdout != "" || strings.Contains(r.Stderr, "<html") {
				t.Errorf("a proxy responds with %d, and dht %s: got %+v, want an error without the page", status, line, r)
			}
		}
	}
}

// TestCLIWorksBehindRestrictiveProxy uses a proxy that rejects %2F, as Apache does, and times out long polls early.
func TestCLIWorksBehindRestrictiveProxy(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	gaveUp := make(chan bool, 1)
	address := startInterceptingProxy(t, n, func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.Contains(r.URL.EscapedPath(), "%2F"):
			http.Error(w, loginPage, http.StatusNotFound)
			return true
		case strings.Contains(r.Header.Get("Prefer"), "wait="):
			select {
			case gaveUp <- true:
				time.Sleep(1100 * time.Millisecond) // an earlier timeout would count as a broken proxy
				http.Error(w, loginPage, http.StatusGatewayTimeout)
				return true
			default:
			}
		}
		return false
	})
	run := func(stdout string, args ...string) {
		t.Helper()
		if r := harness.Exec(t, "", append(args, "--addr", address)...); r.Exit != exitOK || r.Stdout != stdout {
			t.Errorf("dht %q: got %+v, want %q", args, r, stdout)
		}
	}
	run("", "put", "users/7", "Ada")
	run("Ada", "get", "users/7")
	run("users/7\n", "keys", "users/")
	run("", "del", "users/7", "--strict")
	value := make(chan harness.Result)
	go func() { value <- harness.Exec(t, "", "get", "users/8", "--wait", "20s", "--addr", address) }()
	harness.Await(t, 20*time.Second, "the proxy gives up", func() error {
		if len(gaveUp) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	must(t, n.Put("users/8", "late"))
	if r := <-value; r.Exit != exitOK || r.Stdout != "late" {
		t.Errorf("dht get --wait: got %+v, want the value that came after the proxy gave up", r)
	}
}

// TestCLIWorksBehindProxyPathPrefix uses a proxy that serves the node under /table.
func TestCLIWorksBehindProxyPathPrefix(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	address := startInterceptingProxy(t, n, func(w http.ResponseWriter, r *http.Request) bool {
		path, isOurs := strings.CutPrefix(r.URL.EscapedPath(), "/table/")
		if !isOurs {
			http.NotFound(w, r)
			return true
		}
		below, err := url.Parse("/" + path)
		must(t, err)
		r.URL.Path, r.URL.RawPath = below.Path, below.RawPath
		return false
	}) + "/table"
	file := filepath.Join(harness.Dir(t, "backup"), "backup")
	for _, c := range []struct{ line, want string }{
		{"put a//b v", ""}, {"get a//b", "v"}, {"keys", "a//b\n"}, {"peers", "peer1\n"}, {"backup " + file, "1 key in"}, {"status", "healthy"},
		{"watch a --timeout 300ms", ""}, {"verify -t 300ms", "linearizable"}, {"del -r a --yes", ""},
	} {
		if r := harness.Exec(t, "", append(strings.Fields(c.line), "--addr", address)...); r.Exit != exitOK || !strings.HasPrefix(r.Stdout, c.want) {
			t.Errorf("dht %s: got %+v, want %q", c.line, r, c.want)
		}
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

func TestCompletionFileOfPackageLoadsInBash(t *testing.T) {
	t.Parallel()
	file, err := filepath.Abs("../deploy/completions/dht.bash")
	must(t, err)
	r := harness.Shell(t, `bash -c 'program=$0; dht() { "$program" "$@"; }; . "$1"; complete -p dht' "$0" "$1"`, file)
	if r.Exit != exitOK || !strings.Contains(r.Stdout, " dht\n") {
		t.Errorf("got %+v", r)
	}
}
