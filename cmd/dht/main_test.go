package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// ran is what one command line did.
type ran struct {
	status         int
	stdout, stderr string
}

// command runs a command line to its end, with an environment of "NAME=value" entries alone.
func command(t *testing.T, stdin string, environment []string, args ...string) ran {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &program{stdin: strings.NewReader(stdin), stdout: &stdout, stderr: &stderr, lookup: lookupIn(environment)}
	status := p.run(t.Context(), args)
	return ran{status, stdout.String(), stderr.String()}
}

func lookupIn(environment []string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for _, entry := range environment {
			if value, ok := strings.CutPrefix(entry, name+"="); ok {
				return value, true
			}
		}
		return "", false
	}
}

// expect fails the test unless the command ended with that status and printed exactly that.
func (r ran) expect(t *testing.T, what string, status int, stdout string) {
	t.Helper()
	if r.status != status || r.stdout != stdout {
		t.Errorf("%s: got exit status %d and %q (errors %q), want %d and %q", what, r.status, r.stdout, r.stderr, status, stdout)
	}
}

// served is a node that runs in this process, as "dht serve" starts it.
type served struct {
	address string
	stdout  *harness.Buffer
	stderr  *harness.Buffer
	stop    func() int // as SIGTERM does; returns the exit status
}

var startLine = regexp.MustCompile(`serves http://(\S+),`)

// serve starts a node on a free port and waits for its first line.
func serve(t *testing.T, environment []string, args ...string) *served {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	s := &served{stdout: new(harness.Buffer), stderr: new(harness.Buffer)}
	p := &program{stdin: strings.NewReader(""), stdout: s.stdout, stderr: s.stderr, lookup: lookupIn(environment)}
	ended := make(chan int, 1)
	go func() { ended <- p.run(ctx, append([]string{"serve", "--port", "0"}, args...)) }()
	s.stop = sync.OnceValue(func() int {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { s.stop() })
	deadline := time.Now().Add(20 * time.Second)
	for {
		if line := startLine.FindStringSubmatch(s.stdout.String()); line != nil {
			s.address = line[1]
			return s
		}
		select {
		case status := <-ended:
			ended <- status // for stop, which would wait for ever
			t.Fatalf("dht serve %q ended with %d: %s", args, status, s.stderr)
		case <-time.After(time.Until(deadline)):
			t.Fatalf("dht serve %q says nothing: %s", args, s.stderr)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// at runs a command against the node.
func (s *served) at(t *testing.T, stdin string, args ...string) ran {
	t.Helper()
	return command(t, stdin, []string{"DHT_ADDR=" + s.address}, args...)
}

// typed runs a command at a terminal. stdin is what its user types.
func (s *served) typed(t *testing.T, stdin string, args ...string) ran {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &program{
		stdin: &keyboard{strings.NewReader(stdin)}, stdout: &screen{to: &stdout}, stderr: &screen{to: &stderr},
		lookup: lookupIn([]string{"DHT_ADDR=" + s.address}),
	}
	status := p.run(t.Context(), args)
	return ran{status, stdout.String(), stderr.String()}
}

// quoted returns a command line for messages.
func quoted(args []string) string { return fmt.Sprintf("dht %q", args) }

func TestCommandLinesThatAreWrong(t *testing.T) {
	for _, c := range []struct {
		name, line, words string
		environment       []string
	}{
		{"a command that does not exist", "frobnicate", "frobnicate", nil},
		{"a flag that does not exist", "get k --frobnicate", "there is no flag --frobnicate", nil},
		{"the port as in Redis", "get k -p 6379", "--addr HOST:PORT", nil},
		{"a prefix as in etcd", "get --prefix k", "dht get -r PREFIX", nil},
		{"a mistyped flag", "get k --adr a:1", "do you mean --addr?", nil},
		{"a mistyped command", "gte k", "do you mean dht get?", nil},
		{"a command in capitals", "SET k v", "do you mean dht set?", nil},
		{"a mistyped command below another", "raft recovr --yes", "do you mean dht raft recover?", nil},
		{"a command of Redis", "flushall", "dht del --all", nil},
		{"a flag without its value", "get k --addr", "--addr needs a value: --addr ADDRESS", nil},
		{"a file for two values", "get a b -f f", "--file takes the value of one key", nil},
		{"a version of two keys", "del a b --if-version 1", "--if-version is for one key", nil},
		{"all keys, by a variable that is not set", "del -r ''", "the key is empty", nil},
		{"no key", "get", "KEY is missing", nil},
		{"an empty key", "get ''", "the key is empty", nil},
		{"a value that was not quoted", "put k two words", `unexpected argument "words": put quotes`, nil},
		{"a time to live as in Redis", "set k v EX 30", "dht put KEY [VALUE] --ttl 30s", nil},
		{"a condition as in Redis", "set k v nx", "dht put KEY [VALUE] --if-absent", nil},
		{"a value twice", "put k v --file f", "not both", nil},
		{"two conditions", "put k v --if-absent --if-present", "give only one of --if-absent and --if-present", nil},
		{"a version that no value has", "put k v --if-version 0", "--if-version 0", nil},
		{"a version that is no number", "put k v --if-version x", `--if-version "x": give a whole number`, nil},
		{"a file from a variable that is not set", "put k --file ''", "--file is empty", nil},
		{"no time to live", "put k v --ttl 0s", "give the TTL", nil},
		{"a key that is not percent-encoded", "get %zz --encoded", "percent-encoded", nil},
		{"a node that is no address", "get k --addr a:b", `has the port "b"`, nil},
		{"a negative time", "get k --timeout -1s", "--timeout", nil},
		{"a join list of nobody", "join", "HOST:PORT is missing", nil},
		{"a join list of the wrong shape", "join a:b:c:d", `"a:b:c:d" is not host:port`, nil},
		{"no key to find", "where", "KEY is missing", nil},
		{"a node with an empty name", "serve --name ''", "--name is empty", nil},
		{"a name with a colon", "serve --name a:b", `name "a:b" has a ':'`, nil},
		{"a name with a blank", "serve --name 'a b'", `has a ' '`, nil},
		{"a port beyond all", "serve --name a --port 65536", "--port 65536: give 0 to 65535", nil},
		{"a port that is a word", "serve --name a -p http", "--port", nil},
		{"an address to advertise without a port", "serve --name a --advertise peer1", `--advertise: address "peer1" is not host:port`, nil},
		{"a zone with a comma", "serve --name a --zone eu,1a", `--zone: name "eu,1a" has a ','`, nil},
		{"a URL for browsers", "serve --name a --browser-host http://dht.example", "give a name without http://", nil},
		{"a page instead of an origin", "serve --name a --allow-origin http://a.example/page", "give one such as https://app.example.com", nil},
		{"all origins without tokens", "serve --name a --allow-origin '*'", "needs --tokens", nil},
		{"no weight", "serve --name a --weight 0", "--weight 0: give 1 to 1000", nil},
		{"a weight that is a fraction", "serve --name a", `DHT_WEIGHT "1.5": give a whole number`, []string{"DHT_WEIGHT=1.5"}},
		{"a cache without a unit", "serve --name a --cache-size 512", "--cache-size 512: give 1MiB or more", nil},
		{"a rate without a unit", "serve --name a", "--background-rate 50: give 64KiB or more", []string{"DHT_BACKGROUND_RATE=50"}},
		{"a reserve in percent", "serve --name a --repair-reserve 10%", `--repair-reserve "10%": not a size`, nil},
		{"no replicas", "serve --name a --replicas 0", "--replicas 0: give 1 to 7", nil},
		{"too many partitions", "serve --name a --partitions 65537", "--partitions 65537: give 1 to 65536", nil},
		{"a contact that is none", "serve --name a --join garbage", `--join: "garbage" is not host:port`, nil},
		{"contacts from a variable that is not set", "serve --name a --join ''", "--join is empty", nil},
		{"a directory from a variable that is not set", "serve --name a --data-dir ''", "--data-dir is empty", nil},
		{"no time to stop", "serve --name a --shutdown-timeout 0s", "--shutdown-timeout", nil},
		{"a level that is none", "serve --name a --log-level loud", "--log-level", nil},
		{"values that no message can hold", "serve --name a --max-value 33MiB", "--max-value 33MiB: give 1 to 32MiB", nil},
		{"a size that is none", "serve --name a --max-value 16MB", `--max-value "16MB": MB may be decimal or binary: write 16MiB`, nil},
		{"a rate with two meanings", "serve --name a --background-rate 50MB/s", `"50MB/s": MB may be decimal or binary: write 50MiB`, nil},
		{"a prefix behind a backup", "backup f users/", "a prefix is a flag here: dht backup FILE --prefix users/", nil},
		{"a verb in front of a setting", "config set replicas 2", `leave "set" out: dht config replicas 2`, nil},
		{"two nodes to leave", "leave a b", `unexpected argument "b": dht leave takes only [NAME]`, nil},
		{"two prefixes to count", "count a --prefix b", "give either PREFIX or --prefix", nil},
		{"a flag for the prefix of a listing", "keys --prefix a", "dht keys PREFIX", nil},
		{"another flag for JSON", "count --json", "--json is -o json here", nil},
		{"a bad variable of serve", "serve --name a", `DHT_PORT "http": give a whole number`, []string{"DHT_PORT=http"}},
		{"a good variable of Kubernetes", "serve --name a --log-level loud", "--log-level", []string{"DHT_PORT=tcp://10.96.0.1:9876"}},
		{"a bad variable of a client", "get k", `DHT_TIMEOUT "soon": give a duration`, []string{"DHT_TIMEOUT=soon"}},
		{"a bench without time", "bench --time 0s", "--time 0s: give a duration", nil},
		{"a bench without connections", "bench --connections 0", "--connections 0: give 1 to 4096", nil},
		{"more reads than requests", "bench --reads 101", "--reads 101: give a percentage", nil},
		{"values that cannot differ", "bench --value 7", "--value 7: give at least 8 bytes", nil},
		{"a limit that is no number", "add k --max much", `--max "much": give a whole number`, nil},
		{"a bench through a proxy", "bench --addr localhost:1/table", "needs the address of a node itself", nil},
		{"a bench without keys", "bench --keys 0", "--keys 0: give 1", nil},
		{"an exponent beyond the method", "bench --zipf 1", "--zipf 1: give 0, or more and less than 1", nil},
		{"an exponent that is no number", "bench --zipf NaN", "--zipf NaN", nil},
		{"a bench that waits for ever", "bench --timeout 0s", "--timeout 0s", nil},
		{"a prefix of others' keys", "bench --remove user- --keys 3", `--remove "user-": give the prefix`, nil},
		{"a prefix without a number of keys", "bench --remove bench-0123456789ab", "--keys", nil},
		{"a token for nobody", "token", "NAME is missing", nil},
		{"a right that is none", "token web read", `unknown permission "read": write read:PREFIX`, nil},
		{"arguments for bench", "bench now", `unexpected argument "now"`, nil},
		{"a setting that is none", "config replica 5", `no setting is called "replica"`, nil},
		{"too many replicas", "config replicas 8", `replicas "8": give 1 to 7`, nil},
		{"a status that is a word", "config missing strict", "give 200 or 404", nil},
		{"a setting that is fixed", "config partitions 64", "fixed at bootstrap", nil},
		{"a cancel that stays alone", "leave --cancel --alone", "not both", nil},
		{"arguments for serve", "serve a", `unexpected argument "a"`, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := words(c.line)
			got := command(t, "", c.environment, args...)
			if got.status != exitUsage || got.stdout != "" {
				t.Errorf("%s: got exit status %d and %q, want %d and nothing", quoted(args), got.status, got.stdout, exitUsage)
			}
			if !strings.Contains(got.stderr, c.words) || !strings.Contains(got.stderr, "--help") {
				t.Errorf("%s: got %q, want %q and where to find help", quoted(args), got.stderr, c.words)
			}
		})
	}
}

// words splits a line at blanks outside of single quotes.
func words(line string) []string {
	var all []string
	for i, part := range strings.Split(line, "'") {
		if i%2 == 1 {
			all = append(all, part)
			continue
		}
		all = append(all, strings.Fields(part)...)
	}
	return all
}

// A value, or the answer of a node, may contain commands for terminals.
func TestATerminalGetsNoCommands(t *testing.T) {
	evil := "\x1b]0;title\a\x1b[2J\rcaf\u00e9 \u00a3 \u009b31m\x7f\tb \x9b2J \u202egnp.exe \u2066\u2028 \xe2\x80 \u05d0\n"
	want := "%1B]0;title%07%1B[2J%0Dcaf\u00e9 \u00a3 %C2%9B31m%7F\tb %9B2J %E2%80%AEgnp.exe %E2%81%A6%E2%80%A8 %E2%80 \u05d0\n"
	n := serve(t, nil, "--name", "peer1")
	n.at(t, evil, "put", "k").expect(t, "put", exitOK, "")
	n.at(t, "", "get", "k").expect(t, "get into a file", exitOK, evil)
	var shown bytes.Buffer
	p := &program{stdout: &screen{to: &shown}, stderr: &shown, lookup: lookupIn([]string{"DHT_ADDR=" + n.address})}
	if status := p.run(t.Context(), []string{"get", "k"}); status != exitOK || shown.String() != want {
		t.Errorf("get: got exit status %d and %q, want %q", status, &shown, want)
	}

	lies := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, evil, 400) }))
	defer lies.Close()
	got := command(t, "", []string{"DHT_ADDR=" + lies.Listener.Addr().String()}, "get", "k")
	if strings.ContainsAny(got.stderr, "\x1b\a\r") || !strings.Contains(got.stderr, "%1B]0;title") {
		t.Errorf("an error of a node: got %q", got.stderr)
	}

	// A terminal gets it a piece at a time, too.
	shown.Reset()
	whole := &screen{to: &shown}
	for _, c := range []byte(evil) {
		if n, err := whole.Write([]byte{c}); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	if shown.String() != want {
		t.Errorf("byte by byte: got %q, want %q", &shown, want)
	}
}

func TestATimeToLiveIsWrittenAsOverHTTP(t *testing.T) {
	for text, want := range map[string]time.Duration{"30": 30 * time.Second, "90m": 90 * time.Minute, "7d": 7 * 24 * time.Hour} {
		var ttl timeToLive
		if err := ttl.Set(text); err != nil || time.Duration(ttl) != want {
			t.Errorf("%q: got %v, %v, want %v", text, &ttl, err, want)
		}
	}
}

func TestSizes(t *testing.T) {
	for text, want := range map[string]int{"0": 0, "1": 1, "4096": 4096, "4KiB": 4096, "4k": 4096, "4K": 4096, "16m": 16 << 20, "16MiB": 16 << 20, "1GiB": 1 << 30, "1024GiB": 1 << 40,
		"512B": 512, "1 KiB": 1024, "16Mi": 16 << 20, "16mib": 16 << 20, "2T": 2 << 40} {
		var s size
		if err := s.Set(text); err != nil || int(s) != want {
			t.Errorf("%q: got %d, %v, want %d", text, s, err, want)
		}
		var again size
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("%q is written as %q, which reads as %d, %v", text, s.String(), again, err)
		}
	}
	for _, text := range []string{"", "KiB", "-1", "1.5MiB", "1MB", "64KB", "1M/s", "1025TiB", "99999999999999999999"} {
		var s size
		if err := s.Set(text); err == nil {
			t.Errorf("%q: got %d, want an error", text, s)
		}
	}
}

func TestTheHelpOfServeFitsAScreen(t *testing.T) {
	help := command(t, "", nil, "serve", "--help").stdout
	lines := strings.Split(strings.TrimSpace(help), "\n")
	if len(lines) > 50 {
		t.Errorf("%d lines, want at most 50", len(lines))
	}
	for _, line := range lines {
		if len(line) > 100 {
			t.Errorf("%d characters, want at most 100: %s", len(line), line)
		}
	}
	for _, words := range []string{"Exit status: 0 success", "--data-dir as", "-n, --name NAME", "-k, --host HOST", "-p, --port PORT",
		"(default localhost)", "(default 9876)", "(default 5m)"} {
		if !strings.Contains(help, words) {
			t.Errorf("no %q in\n%s", words, help)
		}
	}
}

func TestEveryCommandsHelpNamesItsFlagsAndTheExitStatuses(t *testing.T) {
	for line, words := range map[string]string{
		"":             "serve       Run a node",
		"serve":        "--insecure",
		"get":          "DHT_ADDR, DHT_TIMEOUT",
		"put":          "--if-version VERSION",
		"token":        "read:PREFIX",
		"raft":         "recover",
		"raft recover": "--yes",
		"bench":        "(default 10000, or as many as make 256MiB)",
		"version":      "dht version",
	} {
		got := command(t, "", nil, append(strings.Fields(line), "--help")...)
		if got.status != exitOK || !strings.Contains(got.stdout, words) || !strings.Contains(strings.Join(strings.Fields(got.stdout), " "), exitHelp) {
			t.Errorf("dht %s --help: got exit status %d, no %q or no exit statuses in\n%s", line, got.status, words, got.stdout)
		}
	}
	for _, line := range []string{"backup", "verify", "lock"} { // their work is not over with an answer
		if got := command(t, "", nil, line, "--help"); strings.Contains(got.stdout, "DHT_TIMEOUT") {
			t.Errorf("dht %s --help names DHT_TIMEOUT", line)
		}
		got := command(t, "", []string{"DHT_TIMEOUT=soon", "DHT_ADDR=a:b"}, line, "x", "--", "true")
		if strings.Contains(got.stderr, "DHT_TIMEOUT") {
			t.Errorf("dht %s heeds DHT_TIMEOUT: %s", line, got.stderr)
		}
	}
	for _, line := range []string{"version", "--version"} {
		if got := command(t, "", nil, line); got.status != exitOK || got.stdout != "dht "+version()+"\n" {
			t.Errorf("dht %s: got %+v", line, got)
		}
	}
}

// timeout and others send a signal twice. A command that is clearing away must not be ended by that.
func TestASignalThatComesTwiceInterruptsOnce(t *testing.T) {
	other := make(chan os.Signal, 1)
	signal.Notify(other, syscall.SIGUSR1)
	defer signal.Stop(other)
	ctx, stop := interruptible(t.Context())
	for range 2 {
		for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGUSR1} {
			if err := syscall.Kill(os.Getpid(), s); err != nil {
				t.Fatal(err)
			}
		}
		<-other // signals come in the order of their numbers, so SIGINT has come, too
		<-ctx.Done()
		stop()
	}
}

func TestTheVersionNamesTheCommitHoweverTheProgramWasBuilt(t *testing.T) {
	const hash = "a3f2710f1de5"
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: hash}}
	for _, c := range []struct {
		how, release, commit string
		info                 debug.BuildInfo
	}{
		{"in a clone", "v1.0.0", hash, debug.BuildInfo{Main: debug.Module{Version: "v1.0.0"}, Settings: commit}},
		{"from an archive", "development", "unknown", debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}},
		{"a pre-release", "v1.1.0-rc1", "unknown", debug.BuildInfo{Main: debug.Module{Version: "v1.1.0-rc1"}}},
		{"from a git address", "v0.0.0-20261224094922-" + hash, hash, debug.BuildInfo{Main: debug.Module{
			Version: "v0.0.0-00010101000000-000000000000",
			Replace: &debug.Module{Path: "git.example.com/table.git", Version: "v0.0.0-20261224094922-" + hash},
		}}},
	} {
		if release, commit := built(&c.info); release != c.release || commit != c.commit {
			t.Errorf("%s: got %s, %s; want %s, %s", c.how, release, commit, c.release, c.commit)
		}
	}
}
