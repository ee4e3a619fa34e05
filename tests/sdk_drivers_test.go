package tests

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// speaker is a program that uses the client of another language as tests tell it to (testdata/clients). Any goroutine
// may use it.
type speaker struct {
	send  func(line []byte) error
	ended chan struct{} // closed when the program has ended

	mu    sync.Mutex
	calls []*call // by id
}

// at says which nodes a call is for, and how.
type at struct {
	Nodes   []string `json:"nodes"`
	Token   string   `json:"token,omitempty"`
	Timeout float64  `json:"timeout,omitempty"` // seconds
}

// args are the arguments of a call.
type args map[string]any

// call is one call of a client's method. A method such as follow has several results.
type call struct {
	name    string
	speaker *speaker
	id      int
	said    chan said
}

// said is a line of a speaker.
type said struct {
	ID    int             `json:"id"`
	Value json.RawMessage `json:"value"`
	End   *string         `json:"end"` // the error; "": there was none
}

// The languages of clients. The Go client has other methods for some things, and tests of its own for them.
const allLanguages, scriptLanguages = "go python3 node", "python3 node"

// inEachLanguage runs a test with each client. It skips a language that this machine does not have, but not in CI.
func inEachLanguage(t *testing.T, languages string, env []string, test func(t *testing.T, s *speaker)) {
	t.Helper()
	folder := harness.Dir(t, "clients") // as if a user had fetched them
	for from, to := range map[string]string{"dht.py": "dht.py", "dht.js": "dht.mjs"} {
		text, err := os.ReadFile(filepath.Join("../httpapi/files", from))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(folder, to), text, 0o600))
	}
	programs := map[string][]string{
		"go":      {"go", "run", "./testdata/clients/driver.go"},
		"python3": {"python3", "-W", "error", "testdata/clients/driver.py"},
		"node":    {"node", "testdata/clients/driver.mjs", filepath.Join(folder, "dht.mjs")},
	}
	for language := range strings.FieldsSeq(languages) {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			harness.Need(t, language)
			if language == "go" {
				must(t, compiled())
			}
			test(t, startSpeaker(t, programs[language], append(env, "PYTHONPATH="+folder)))
		})
	}
}

// compiled compiles the program with the Go client, which the go command keeps. Otherwise all tests would do so together.
var compiled = sync.OnceValue(func() error {
	if out, err := exec.Command("go", "run", "./testdata/clients/driver.go").CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
})

func startSpeaker(t *testing.T, program, env []string) *speaker {
	t.Helper()
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	s := &speaker{ended: make(chan struct{}), send: func(line []byte) error {
		_, err := in.Write(append(line, '\n'))
		return err
	}}
	go func() {
		defer close(s.ended)
		for lines := bufio.NewReader(out); ; {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return
			}
			s.heard(line)
		}
	}()
	t.Cleanup(func() {
		_ = in.Close() // which ends a program that "go run" has started
		_ = cmd.Process.Kill()
		<-s.ended
		_ = cmd.Wait() // it was killed
	})
	return s
}

// heard takes a line of the speaker.
func (s *speaker) heard(line []byte) {
	var one said
	if err := json.Unmarshal(line, &one); err != nil {
		panic(fmt.Sprintf("the speaker says %s: %v", line, err))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[one.ID].said <- one
}

// begin calls a method.
func (s *speaker) begin(t *testing.T, where at, name string, with args) *call {
	t.Helper()
	const results = 10_000 // of a call that nobody listens to
	s.mu.Lock()
	c := &call{name, s, len(s.calls), make(chan said, results)}
	s.calls = append(s.calls, c)
	s.mu.Unlock()
	line, err := json.Marshal(args{"id": c.id, "table": where, "call": name, "args": with})
	must(t, err)
	must(t, s.send(line))
	return c
}

// next returns the next result as JSON, or "" and the error with which the call has ended.
func (c *call) next(t *testing.T) (result, end string) {
	t.Helper()
	select {
	case one := <-c.said:
		if one.End != nil {
			return "", *one.End
		}
		return string(one.Value), ""
	case <-c.speaker.ended:
		t.Fatalf("%s: the program with the client has ended", c.name)
	case <-time.After(time.Minute):
		t.Fatalf("%s: no result for a minute", c.name)
	}
	return "", ""
}

// do calls a method that has one result, and returns this result or the error.
func (s *speaker) do(t *testing.T, where at, name string, with args) (result, end string) {
	t.Helper()
	c := s.begin(t, where, name, with)
	if result, end = c.next(t); result != "" {
		_, end = c.next(t)
	}
	return result, end
}

// expect fails the test unless a call has this result, or this kind of error.
func (s *speaker) expect(t *testing.T, where at, name string, with args, want string) {
	t.Helper()
	result, end := s.do(t, where, name, with)
	if kind, _, _ := strings.Cut(end, ":"); result+kind != want {
		t.Errorf("%s %v: got %s %s, want %s", name, with, result, end, want)
	}
}

// addresses returns where clients reach these nodes.
func addresses(nodes []*harness.Node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.Address())
	}
	return all
}

// TestSDKMethods at a node that wants a token and TLS.
func TestSDKMethods(t *testing.T) {
	t.Parallel()
	a := harness.NewCA(t)
	a.Issue("node", time.Hour)
	all := newTokens(t)
	all.add(t, "web", "read:", "write:")
	env := []string{"DHT_CA=" + a.File("ca.crt"), "NODE_EXTRA_CA_CERTS=" + a.File("ca.crt"), "DHT_TOKEN=" + all.of["web"]}
	inEachLanguage(t, scriptLanguages, env, func(t *testing.T, s *speaker) {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: all.of["admin"], Args: []string{
			"--tokens", all.file, "--tls-cert", a.File("node.crt"), "--tls-key", a.File("node.key")}})
		where := at{Nodes: []string{"https://" + n.Address()}}
		s.expect(t, at{Nodes: where.Nodes, Token: "wrong"}, "get", args{"key": "k"}, "TableError")
		expect := func(want, name string, with args) {
			t.Helper()
			s.expect(t, where, name, with, want)
		}
		put := func(with args) (version json.RawMessage) {
			t.Helper()
			result, end := s.do(t, where, "put", with)
			if end != "" {
				t.Fatalf("put %v: %s", with, end)
			}
			return json.RawMessage(result)
		}
		record := func(key, value string, version json.RawMessage, ttl string) string {
			return fmt.Sprintf(`{"key":%q,"value":%q,"version":%s,"ttl":%s}`, key, value, version, ttl)
		}

		expect("null", "get", args{"key": "k"})
		first := put(args{"key": "k", "value": "v1", "absent": true})
		expect("ConditionFailed", "put", args{"key": "k", "value": "v2", "absent": true})
		second := put(args{"key": "k", "value": "v2", "version": first, "ttl": 500})
		expect("ConditionFailed", "put", args{"key": "k", "value": "v3", "version": first})
		expect(record("k", "v2", second, "500"), "get", args{"key": "k"})
		expect("null", "renew", args{"key": "k", "ttl": 900, "version": second})
		expect(record("k", "v2", second, "900"), "get", args{"key": "k"})
		expect("ConditionFailed", "delete", args{"key": "k", "version": first})

		seen := json.RawMessage(record("k", "v2", second, "900"))
		expect(string(seen), "wait", args{"key": "k", "seen": seen, "timeout": 0})
		waiting := s.begin(t, where, "wait", args{"key": "k", "seen": seen})
		expect("true", "delete", args{"key": "k", "version": second})
		if got, end := waiting.next(t); got != "null" {
			t.Errorf("wait for a delete: got %s %s, want null", got, end)
		}
		expect("false", "delete", args{"key": "k"})
		expect("ConditionFailed", "renew", args{"key": "k", "ttl": 900})

		expect("2", "add", args{"key": "hits", "by": 2, "max": 2, "ttl": 500})
		expect("ConditionFailed", "add", args{"key": "hits", "by": 1, "max": 2})
		if _, end := s.do(t, where, "add", args{"key": "hits", "by": -3, "min": 0}); !strings.Contains(end, "stays 2") {
			t.Errorf("add beyond a limit: got %s, want the number", end)
		}
		put(args{"key": "hits", "value": "many", "ttl": "keep"})
		if got, end := s.do(t, where, "get", args{"key": "hits"}); !strings.Contains(got, "many") || strings.Contains(got, "null") {
			t.Errorf("a value that keeps the time to live: got %s %s", got, end)
		}
		expect("TableError", "add", args{"key": "hits", "by": 1})

		odd := json.RawMessage(`"a?&+ %\udcff"`) // which stands for the byte 0xff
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

		var operations []args // more than one request has
		for i := range 2500 {
			operations = append(operations, args{"op": "put", "key": fmt.Sprintf("many/%d", i%2000), "value": strconv.Itoa(i)})
		}
		if results, end := s.do(t, where, "batch", args{"operations": operations}); strings.Count(results, ",") != 2499 || strings.Contains(results, `"`) {
			t.Errorf("batch: got %.200s %s, want 2500 versions", results, end)
		}
		if keys, end := s.do(t, where, "keys", args{"prefix": "many/"}); strings.Count(keys, ",") != 1999 {
			t.Errorf("got %d keys %s, want 2000", strings.Count(keys, ",")+1, end)
		}
		expect(`["many/"]`, "keys", args{"prefix": "m", "delimiter": "/"})
		expect(`["many/10","many/100"]`, "keys", args{"prefix": "many/", "after": "many/1", "limit": 2})
		last := put(args{"key": "many/1999", "value": "last"})
		expect("["+record("many/1999", "last", last, "null")+"]", "records", args{"prefix": "many/1999"})
	})
}

// TestSDKFailsOverWhenNodesAreKilled kills the node that a client uses, and then the next one. Meanwhile the client
// counts under a lock, follows its counter, lists keys, and reads and writes registers. All promises of docs/reference/clients.md
// must hold.
func TestSDKFailsOverWhenNodesAreKilled(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, s *speaker) {
		nodes := harness.DurableCluster(t, 3)
		harness.AwaitSettled(t, nodes)
		where := at{Nodes: addresses(nodes)}
		all := startUsers(t, s, where)
		feed := s.begin(t, where, "follow", args{"prefix": "counter"})
		counted := 0
		for i := range size(3, 1) {
			nodes[i].Kill()
			for range 5 {
				counted++
				count(t, s, where, counted)
			}
			nodes[i].Restart()
			harness.AwaitSettled(t, nodes)
		}
		awaitCounter(t, feed, counted)
		all.judge()
	})
}

// TestSDKFailsOverWhenNodeLeaves makes the node leave that a client uses. What the client writes and locks
// afterwards must be in the cluster, and not at this node.
func TestSDKFailsOverWhenNodeLeaves(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, s *speaker) {
		nodes := harness.Cluster(t, 3)
		harness.AwaitSettled(t, nodes)
		where := at{Nodes: addresses(nodes)}
		all := startUsers(t, s, where)
		count(t, s, where, 1)
		must(t, nodes[0].Leave())
		count(t, s, where, 2)
		if got, _, err := nodes[1].Get("counter"); err != nil || got != "2" {
			t.Errorf("the cluster has the counter at %s, %v, want 2", got, err)
		}
		all.judge()
	})
}

// users are goroutines that use the client of one language.
type users struct {
	t       *testing.T
	speaker *speaker
	where   at
	history *lincheck.History
	running sync.WaitGroup
	ended   context.Context
	end     func()
}

const listed = 50 // keys that nobody changes

func startUsers(t *testing.T, s *speaker, where at) *users {
	t.Helper()
	u := &users{t: t, speaker: s, where: where, history: lincheck.NewHistory()}
	u.ended, u.end = context.WithCancel(context.Background())
	for i := range listed {
		if _, end := s.do(t, where, "put", args{"key": fmt.Sprintf("listed/%02d", i), "value": "v"}); end != "" {
			t.Fatalf("put: %s", end)
		}
	}
	seed := harness.Seed(t)
	for id := range 4 {
		rng := harness.Rand(seed, uint64(id))
		u.running.Go(func() {
			tags := make(map[string]string) // of each key, the last one seen
			for n := 0; u.ended.Err() == nil; n++ {
				key := []string{"register-1", "register-2", "register-3", "register-" + lincheck.Counter}[rng.IntN(4)]
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of user %d", n, id))
				if in.Kind != lincheck.Renew {
					u.ask(id, in, tags)
				}
				if n%20 == 0 {
					u.list()
				}
			}
		})
	}
	t.Cleanup(func() { u.end(); u.running.Wait() })
	return u
}

// ask carries out a request, and records what the client says.
func (u *users) ask(id int, in lincheck.Input, tags map[string]string) {
	in.TTL, in.Wait = 0, 0
	with := args{"key": in.Key}
	if in.Tag != "" && in.Kind != lincheck.Read {
		with["version"] = json.RawMessage(strings.Trim(in.Tag, `"`))
	}
	method := "get"
	switch in.Kind.Unconditional() {
	case lincheck.Write:
		method, with["value"] = "put", in.Value
		if in.Kind == lincheck.Create {
			with["absent"] = true
		}
	case lincheck.Remove:
		method = "delete"
	case lincheck.Add:
		method, with["by"] = "add", in.By
	default:
		in.Tag = "" // the client always gets the value
	}
	called := u.history.Now()
	result, end := u.speaker.do(u.t, u.where, method, with)
	out := lincheck.Output{Found: result != "false" && result != "null", Unknown: strings.HasPrefix(end, "Unknown")}
	switch {
	case strings.HasPrefix(end, "ConditionFailed"):
		return // nothing has changed: otherwise a read shows a value that no write has written
	case end != "" && (!out.Unknown || method == "get"):
		u.t.Errorf("%s %v: %s", method, with, end)
		return
	case out.Unknown:
	case method == "get" && out.Found:
		var record struct {
			Value   string
			Version json.Number
		}
		if err := json.Unmarshal([]byte(result), &record); err != nil {
			u.t.Errorf("get: got %s, %v", result, err)
		}
		out.Value, out.Tag = record.Value, strconv.Quote(record.Version.String())
	case method == "put":
		out.Tag = strconv.Quote(result)
	case method == "add":
		out.Value = result
	}
	u.history.Record(id, in, out, called)
	tags[in.Key] = out.Tag
}

// list expects each key that exists all the while exactly once.
func (u *users) list() {
	keys, end := u.speaker.do(u.t, u.where, "keys", args{"prefix": "listed/"})
	if end != "" || strings.Count(keys, "listed/") != listed || !strings.HasPrefix(keys, `["listed/00","listed/01",`) {
		u.t.Errorf("the list has %d keys, want %d: %s %s", strings.Count(keys, "listed/"), listed, keys, end)
	}
}

// judge ends the users, and checks what they were told.
func (u *users) judge() {
	u.end()
	u.running.Wait()
	all, unknown := u.history.Size()
	u.t.Logf("%d operations, %d of unknown outcome", all, unknown)
	faults, err := u.history.Check()
	must(u.t, err)
	for _, fault := range faults {
		u.t.Error(fault)
	}
}

// awaitCounter waits until a feed has a counter at a number. Before that, the counter must only rise.
func awaitCounter(t *testing.T, feed *call, want int) {
	t.Helper()
	for last := 0; last < want; {
		state, end := feed.next(t)
		var now int
		if _, err := fmt.Sscanf(state, `{"counter":"%d"}`, &now); state != "{}" && err != nil || now < last {
			t.Fatalf("the feed says %s %s after %d", state, end, last)
		}
		last = now
	}
}

// count has a client read a counter and write the next number, under a lock.
func count(t *testing.T, s *speaker, where at, next int) {
	t.Helper()
	lock := s.begin(t, where, "lock", args{"key": "lock", "ttl": 20})
	if _, end := lock.next(t); end != "" {
		t.Fatalf("lock: %s", end)
	}
	counter := func() (n int) {
		record, end := s.do(t, where, "get", args{"key": "counter"})
		if _, err := fmt.Sscanf(record, `{"key":"counter","value":"%d"`, &n); record != "null" && err != nil {
			t.Fatalf("get: got %s %s", record, end)
		}
		return n
	}
	if got := counter(); got != next-1 {
		t.Fatalf("the counter is %d, want %d", got, next-1)
	}
	for counter() < next { // again if a write had no effect after all
		_, end := s.do(t, where, "put", args{"key": "counter", "value": strconv.Itoa(next)})
		if end != "" && !strings.HasPrefix(end, "Unknown") {
			t.Fatalf("put: %s", end)
		}
	}
	s.expect(t, where, "unlock", args{"id": lock.id}, "")
	if _, end := lock.next(t); end != "" {
		t.Errorf("unlock: %s", end)
	}
}
