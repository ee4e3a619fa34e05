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

// driver is a program from testdata/clients that calls the client of one language on behalf of a test. They exchange
// lines of JSON. A driver is safe for concurrent use.
type driver struct {
	send   func(line []byte) error
	exited chan struct{}

	mu    sync.Mutex
	calls []*call // by id
}

// target configures the client that makes a call.
type target struct {
	Nodes   []string `json:"nodes"`
	Token   string   `json:"token,omitempty"`
	Timeout float64  `json:"timeout,omitempty"` // seconds
}

// args are the arguments of a call.
type args map[string]any

// call is one call of a client's method. A method such as follow yields several results.
type call struct {
	name   string
	driver *driver
	id     int
	lines  chan driverLine
}

// driverLine is a line of a driver's output: a result, or the end of a call.
type driverLine struct {
	ID    int             `json:"id"`
	Value json.RawMessage `json:"value"`
	End   *string         `json:"end"` // set at the end: the error, or "" for success
}

// The Go client has a different API for some features, and tests of its own for those.
const allLanguages, scriptLanguages = "go python3 node", "python3 node"

// inEachLanguage runs a test with each client. A language that is not installed is skipped, except in CI.
func inEachLanguage(t *testing.T, languages string, env []string, test func(t *testing.T, d *driver)) {
	t.Helper()
	folder := harness.Dir(t, "clients") // as if a user had downloaded them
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
				must(t, compileGoDriver())
			}
			test(t, startDriver(t, programs[language], append(env, "PYTHONPATH="+folder)))
		})
	}
}

// compileGoDriver warms the build cache once. Otherwise all parallel tests would compile the driver at once.
var compileGoDriver = sync.OnceValue(func() error {
	if out, err := exec.Command("go", "run", "./testdata/clients/driver.go").CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
})

func startDriver(t *testing.T, program, env []string) *driver {
	t.Helper()
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	d := &driver{exited: make(chan struct{}), send: func(line []byte) error {
		_, err := in.Write(append(line, '\n'))
		return err
	}}
	go func() {
		defer close(d.exited)
		for lines := bufio.NewReader(out); ; {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return
			}
			d.deliver(line)
		}
	}()
	t.Cleanup(func() {
		_ = in.Close() // ends the child of "go run", which Kill does not reach
		_ = cmd.Process.Kill()
		<-d.exited
		_ = cmd.Wait() // it was killed
	})
	return d
}

// deliver routes a line of the driver's output to its call.
func (d *driver) deliver(line []byte) {
	var one driverLine
	if err := json.Unmarshal(line, &one); err != nil {
		panic(fmt.Sprintf("the driver prints %s: %v", line, err))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls[one.ID].lines <- one
}

// start calls a method without waiting for a result.
func (d *driver) start(t *testing.T, dst target, name string, with args) *call {
	t.Helper()
	const results = 10_000 // so that deliver does not block on a call that nobody reads
	d.mu.Lock()
	c := &call{name, d, len(d.calls), make(chan driverLine, results)}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	line, err := json.Marshal(args{"id": c.id, "table": dst, "call": name, "args": with})
	must(t, err)
	must(t, d.send(line))
	return c
}

// next returns the next result as JSON, or "" and the error with which the call has ended.
func (c *call) next(t *testing.T) (result, end string) {
	t.Helper()
	select {
	case one := <-c.lines:
		if one.End != nil {
			return "", *one.End
		}
		return string(one.Value), ""
	case <-c.driver.exited:
		t.Fatalf("%s: the program with the client has ended", c.name)
	case <-time.After(time.Minute):
		t.Fatalf("%s: no result for a minute", c.name)
	}
	return "", ""
}

// do calls a method that has one result, and returns this result or the error.
func (d *driver) do(t *testing.T, dst target, name string, with args) (result, end string) {
	t.Helper()
	c := d.start(t, dst, name, with)
	if result, end = c.next(t); result != "" {
		_, end = c.next(t)
	}
	return result, end
}

// expect fails the test unless a call has this result, or this kind of error.
func (d *driver) expect(t *testing.T, dst target, name string, with args, want string) {
	t.Helper()
	result, end := d.do(t, dst, name, with)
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

// TestSDKMethods calls every method against a node that requires a token and TLS.
func TestSDKMethods(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := newTokenFile(t)
	tokens.add(t, "web", "read:", "write:")
	env := []string{"DHT_CA=" + ca.File("ca.crt"), "NODE_EXTRA_CA_CERTS=" + ca.File("ca.crt"), "DHT_TOKEN=" + tokens.byName["web"]}
	inEachLanguage(t, scriptLanguages, env, func(t *testing.T, d *driver) {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.byName["admin"], Args: []string{
			"--tokens", tokens.path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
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

// TestSDKFailsOverWhenNodesAreKilled kills the node that a client uses, and then the next one. Meanwhile the client
// increments a counter under a lock, watches it, lists keys, and reads and writes registers. All guarantees of
// docs/reference/clients.md must hold.
func TestSDKFailsOverWhenNodesAreKilled(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := harness.DurableCluster(t, 3)
		harness.AwaitSettled(t, nodes)
		dst := target{Nodes: addresses(nodes)}
		all := startSDKWorkload(t, d, dst)
		watch := d.start(t, dst, "follow", args{"prefix": "counter"})
		counted := 0
		for i := range size(3, 1) {
			nodes[i].Kill()
			for range 5 {
				counted++
				incrementUnderLock(t, d, dst, counted)
			}
			nodes[i].Restart()
			harness.AwaitSettled(t, nodes)
		}
		awaitCounter(t, watch, counted)
		all.verify()
	})
}

// TestSDKFailsOverWhenNodeLeaves makes the node that a client uses leave. Later writes and locks must go to the
// cluster, not to that node.
func TestSDKFailsOverWhenNodeLeaves(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		nodes := harness.Cluster(t, 3)
		harness.AwaitSettled(t, nodes)
		dst := target{Nodes: addresses(nodes)}
		all := startSDKWorkload(t, d, dst)
		incrementUnderLock(t, d, dst, 1)
		must(t, nodes[0].Leave())
		incrementUnderLock(t, d, dst, 2)
		if got, _, err := nodes[1].Get("counter"); err != nil || got != "2" {
			t.Errorf("the cluster has the counter at %s, %v, want 2", got, err)
		}
		all.verify()
	})
}

// sdkWorkload runs goroutines that use registers and listings through the client of one language.
type sdkWorkload struct {
	t       *testing.T
	driver  *driver
	target  target
	history *lincheck.History
	running sync.WaitGroup
	stopped context.Context
	stop    func()
}

const listedKeys = 50 // keys that nobody changes

func startSDKWorkload(t *testing.T, d *driver, dst target) *sdkWorkload {
	t.Helper()
	w := &sdkWorkload{t: t, driver: d, target: dst, history: lincheck.NewHistory()}
	w.stopped, w.stop = context.WithCancel(context.Background())
	for i := range listedKeys {
		if _, end := d.do(t, dst, "put", args{"key": fmt.Sprintf("listed/%02d", i), "value": "v"}); end != "" {
			t.Fatalf("put: %s", end)
		}
	}
	seed := harness.Seed(t)
	for id := range 4 {
		rng := harness.Rand(seed, uint64(id))
		w.running.Go(func() {
			tags := make(map[string]string) // the last ETag seen for each key
			for n := 0; w.stopped.Err() == nil; n++ {
				key := []string{"register-1", "register-2", "register-3", "register-" + lincheck.Counter}[rng.IntN(4)]
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of user %d", n, id))
				if in.Kind != lincheck.Renew {
					w.execute(id, in, tags)
				}
				if n%20 == 0 {
					w.list()
				}
			}
		})
	}
	t.Cleanup(func() { w.stop(); w.running.Wait() })
	return w
}

// execute makes one call and records its result in the history.
func (w *sdkWorkload) execute(id int, in lincheck.Input, tags map[string]string) {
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
		in.Tag = "" // the client has no conditional read
	}
	start := w.history.Now()
	result, end := w.driver.do(w.t, w.target, method, with)
	out := lincheck.Output{Found: result != "false" && result != "null", Unknown: strings.HasPrefix(end, "Unknown")}
	switch {
	case strings.HasPrefix(end, "ConditionFailed"):
		return // not recorded: had it taken effect, a read would show a value that no write has written
	case end != "" && (!out.Unknown || method == "get"):
		w.t.Errorf("%s %v: %s", method, with, end)
		return
	case out.Unknown:
	case method == "get" && out.Found:
		var record struct {
			Value   string
			Version json.Number
		}
		if err := json.Unmarshal([]byte(result), &record); err != nil {
			w.t.Errorf("get: got %s, %v", result, err)
		}
		out.Value, out.Tag = record.Value, strconv.Quote(record.Version.String())
	case method == "put":
		out.Tag = strconv.Quote(result)
	case method == "add":
		out.Value = result
	}
	w.history.Record(id, in, out, start)
	tags[in.Key] = out.Tag
}

// list expects each of the unchanged keys exactly once.
func (w *sdkWorkload) list() {
	keys, end := w.driver.do(w.t, w.target, "keys", args{"prefix": "listed/"})
	if end != "" || strings.Count(keys, "listed/") != listedKeys || !strings.HasPrefix(keys, `["listed/00","listed/01",`) {
		w.t.Errorf("the list has %d keys, want %d: %s %s", strings.Count(keys, "listed/"), listedKeys, keys, end)
	}
}

// verify stops the workload and checks that its history is linearizable.
func (w *sdkWorkload) verify() {
	w.stop()
	w.running.Wait()
	all, unknown := w.history.Size()
	w.t.Logf("%d operations, %d of unknown outcome", all, unknown)
	violations, err := w.history.Check()
	must(w.t, err)
	for _, violation := range violations {
		w.t.Error(violation)
	}
}

// awaitCounter waits until a watch shows the counter at want. The counter must never decrease.
func awaitCounter(t *testing.T, watch *call, want int) {
	t.Helper()
	for last := 0; last < want; {
		state, end := watch.next(t)
		var now int
		if _, err := fmt.Sscanf(state, `{"counter":"%d"}`, &now); state != "{}" && err != nil || now < last {
			t.Fatalf("the watch shows %s %s after %d", state, end, last)
		}
		last = now
	}
}

// incrementUnderLock has a client read the counter and write next, which must be one more.
func incrementUnderLock(t *testing.T, d *driver, dst target, next int) {
	t.Helper()
	lock := d.start(t, dst, "lock", args{"key": "lock", "ttl": 20})
	if _, end := lock.next(t); end != "" {
		t.Fatalf("lock: %s", end)
	}
	counter := func() (n int) {
		record, end := d.do(t, dst, "get", args{"key": "counter"})
		if _, err := fmt.Sscanf(record, `{"key":"counter","value":"%d"`, &n); record != "null" && err != nil {
			t.Fatalf("get: got %s %s", record, end)
		}
		return n
	}
	if got := counter(); got != next-1 {
		t.Fatalf("the counter is %d, want %d", got, next-1)
	}
	for counter() < next { // retry if a write with an unknown outcome had no effect
		_, end := d.do(t, dst, "put", args{"key": "counter", "value": strconv.Itoa(next)})
		if end != "" && !strings.HasPrefix(end, "Unknown") {
			t.Fatalf("put: %s", end)
		}
	}
	d.expect(t, dst, "unlock", args{"id": lock.id}, "")
	if _, end := lock.next(t); end != "" {
		t.Errorf("unlock: %s", end)
	}
}
