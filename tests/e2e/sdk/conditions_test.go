//go:build e2e

package sdk_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// A version that was read through any interface is accepted by a write through any interface exactly if the key still has
// that version. The key may be missing, deleted, expired or a lock, and transactions keep locking it meanwhile.
func TestConditionHoldsExactlyWhileKeyHasVersionThatWasRead(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	w := &conditionWorld{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)), nodes: harness.Cluster(t, 2, "--partitions", "4"),
		readers: make(map[string]versionReader), writers: make(map[string]conditionalWriter),
	}
	w.addHTTP()
	w.addCommands()
	for language := range strings.FieldsSeq(allLanguages) {
		w.addClient(driverOf(t, language, nil))
	}

	// Each writer meets every kind of version: that of a value and of a missing key, both current and stale.
	readers := slices.Sorted(maps.Keys(w.readers))
	for round := range soak.Size(1, 10) {
		w.rng.Shuffle(len(readers), func(i, j int) { readers[i], readers[j] = readers[j], readers[i] })
		for _, writer := range slices.Sorted(maps.Keys(w.writers)) {
			for kind := range 4 {
				w.cases++
				c := conditionCase{reader: readers[w.cases%len(readers)], writer: writer, exists: kind&1 == 0, isStale: kind&2 == 0}
				if w.run(c); t.Failed() {
					t.Fatalf("seed %d, round %d: %+v, after %s", seed, round, c, strings.Join(w.history, ", "))
				}
			}
		}
	}
}

const absentVersion = "absent"

// versionReader returns a key's version as a user of its interface gets it: a number, or absentVersion.
type versionReader func(key string) string

// conditionalWriter changes a key if the key has the given version.
type conditionalWriter struct {
	op    string // "put" or "delete"; or "check", which changes nothing
	write func(key, value, version string) (accepted bool)
}

type conditionCase struct {
	reader, writer string
	exists         bool // the key has a value when it is read
	isStale        bool // the key changes between the read and the write
}

type conditionWorld struct {
	t       *testing.T
	rng     *rand.Rand
	nodes   []*harness.Node
	readers map[string]versionReader
	writers map[string]conditionalWriter
	cases   int

	// These describe the current case. Only the responses to unconditional writes tell the model a version.
	key, value, version string
	history             []string
}

func (w *conditionWorld) node() *harness.Node { return w.nodes[w.rng.IntN(len(w.nodes))] }

func (w *conditionWorld) run(c conditionCase) {
	w.key, w.value, w.version, w.history = fmt.Sprintf("key/%d/", w.cases), "", absentVersion, nil
	if w.rng.IntN(2) == 0 {
		defer w.keepLocking()()
	}

	for range w.rng.IntN(3) {
		w.change(w.rng.IntN(2) == 0)
	}
	if c.exists != (w.version != absentVersion) {
		w.change(c.exists)
	}
	read := w.readers[c.reader](w.key)
	if read != w.version {
		w.t.Errorf("read the version %q, want %q", read, w.version)
		return
	}

	switch {
	case c.isStale:
		w.change(!c.exists || w.rng.IntN(2) == 0)
	case w.rng.IntN(2) == 0:
		w.changeAllButVersion()
	}

	writer := w.writers[c.writer]
	accepted := writer.write(w.key, "new", read)
	if accepted != (read == w.version) {
		w.t.Errorf("a %s with the version %s was accepted: %t, but the key had the version %s", writer.op, read, accepted, w.version)
	}

	want := w.value
	if accepted && writer.op != "check" {
		want = map[string]string{"put": "new", "delete": ""}[writer.op]
	}
	if got := w.send("GET", "").Body; got != want {
		w.t.Errorf("the key has the value %q, want %q", got, want)
	}
}

// send makes a request for the current key, which must succeed.
func (w *conditionWorld) send(method, body string, headers ...string) harness.Response {
	resp, err := w.node().Do(method, harness.KeyPath(w.key), []byte(body), headers...)
	must(w.t, err)
	return resp
}

// change gives the key a new value, which may equal the old one, or removes its value.
func (w *conditionWorld) change(toValue bool) {
	var step string
	var resp harness.Response
	switch isPlain := w.rng.IntN(2) == 0; {
	case toValue && isPlain:
		step, resp = "put", w.send("PUT", "same")
	case toValue:
		w.send("DELETE", "")
		step, resp = "lock", w.send("PUT", "same", "If-None-Match", "*", "DHT-TTL", "1h")
	case isPlain:
		step = "delete"
		w.send("DELETE", "")
	default:
		step = "expire"
		w.send("PUT", "brief", "DHT-TTL", "1ms")
		w.send("GET", "", "If-None-Match", "*", "Prefer", "wait=60") // waits until the key is gone
	}

	w.history = append(w.history, step)
	w.value, w.version = "", absentVersion
	if toValue {
		w.value, w.version = "same", strings.Trim(resp.VersionTag(), `"`)
	}
}

// changeAllButVersion renews a value. It creates and removes a missing key, which is then absent again.
func (w *conditionWorld) changeAllButVersion() {
	if w.version == absentVersion {
		w.change(true)
		w.change(false)
		return
	}
	w.history = append(w.history, "renew")
	w.send("PATCH", "", "DHT-TTL", "2h")
}

// keepLocking runs transactions that read the key and write others, so that the key is often locked. They run until stop
// is called.
func (w *conditionWorld) keepLocking() (stop func()) {
	w.history = append(w.history, "transactions")
	body := fmt.Appendf(nil, `{"key":"a","value":""}`+"\n"+`{"op":"get","key":%q}`+"\n"+`{"key":"z","value":""}`, w.key)
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		const maxTransactions = 50
		for i := 0; i < maxTransactions && ctx.Err() == nil; i++ {
			if _, err := w.nodes[0].Do("POST", harness.AtomicPath, body, "Content-Type", "application/x-ndjson"); err != nil {
				w.t.Errorf("a transaction that reads the key: %v", err)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// expectOutcome returns accepted. It fails the test if the write has neither been accepted nor failed its condition.
func (w *conditionWorld) expectOutcome(accepted, conditionFailed bool, outcome any) bool {
	if accepted == conditionFailed {
		w.t.Errorf("got %+v, want success or a failed condition", outcome)
	}
	return accepted
}

// versionIn returns the version in a line of JSON, which has none for a missing key.
func (w *conditionWorld) versionIn(line string) string {
	var found struct{ ETag, Version json.Number }
	must(w.t, json.Unmarshal([]byte(cmp.Or(line, "null")), &found))
	return cmp.Or(found.ETag, found.Version, absentVersion).String()
}

func conditionalLine(op, key, value, version string) string {
	if op == "put" {
		return fmt.Sprintf(`{"key":%q,"value":%q,"if-match":%q}`, key, value, version)
	}
	return fmt.Sprintf(`{"op":%q,"key":%q,"if-match":%q}`, op, key, version)
}

func (w *conditionWorld) addHTTP() {
	do := func(method, path, body string, headers ...string) harness.Response {
		resp, err := w.node().Do(method, path, []byte(body), headers...)
		harness.StatusOf(w.t, resp, err)
		return resp
	}
	post := func(path, line string) harness.Response {
		return do("POST", path, line, "Content-Type", "application/x-ndjson")
	}

	for name, r := range map[string][]string{"GET": {"GET"}, "HEAD": {"HEAD", "Prefer", "handling=strict"}, "412": {"PUT", "If-Match", `"1"`}} {
		w.readers[name] = func(key string) string {
			return strings.Trim(do(r[0], harness.KeyPath(key), "", r[1:]...).Header.Get("ETag"), `"`)
		}
	}
	w.readers["listing"] = func(key string) string { return w.versionIn(do("GET", "/db?values&prefix="+key, "").Body) }
	for _, path := range []string{"/db", harness.AtomicPath} {
		w.readers[path] = func(key string) string {
			return w.versionIn(post(path, fmt.Sprintf(`{"op":"get","key":%q}`, key)).Body)
		}
	}

	for _, op := range []string{"put", "delete"} {
		for _, format := range []string{`"%s"`, `W/"%s-gzip"`, `"1", "%s"`} {
			w.writers[op+" "+format] = conditionalWriter{op, func(key, value, version string) bool {
				headers := []string{"If-Match", fmt.Sprintf(format, version)}
				if w.rng.IntN(2) == 0 {
					headers = append(headers, "Idempotency-Key", key)
				}
				resp := do(strings.ToUpper(op), harness.KeyPath(key), value, headers...)
				return w.expectOutcome(resp.Status == http.StatusOK, resp.Status == http.StatusPreconditionFailed, resp)
			}}
		}
	}
	for path, ops := range map[string][]string{"/db": {"put", "delete"}, harness.AtomicPath: {"put", "delete", "check"}} {
		for _, op := range ops {
			w.writers[path+" "+op] = conditionalWriter{op, func(key, value, version string) bool {
				resp := post(path, conditionalLine(op, key, value, version))
				return w.expectOutcome(strings.HasPrefix(resp.Body, `{"status":200`), strings.HasPrefix(resp.Body, `{"status":412`), resp)
			}}
		}
	}
}

func (w *conditionWorld) addCommands() {
	run := func(stdin string, args ...string) harness.Result {
		return harness.Exec(w.t, stdin, append([]string{args[0], "--addr", w.node().Address()}, args[1:]...)...)
	}
	outcome := func(r harness.Result) bool {
		return w.expectOutcome(r.Exit == harness.ExitOK, r.Exit == harness.ExitConditionFailed, r)
	}

	w.readers["dht get"] = func(key string) string {
		r := run("", "get", "--print-version", key)
		version := strings.TrimSuffix(r.Stderr, "\n")
		if (r.Exit == harness.ExitNotFound) != (version == absentVersion) {
			w.t.Errorf("dht get: got %+v, want exit status %d only for a missing key", r, harness.ExitNotFound)
		}
		return version
	}
	w.writers["dht put"] = conditionalWriter{"put", func(key, value, version string) bool {
		return outcome(run("", "put", "--if-version", version, key, value))
	}}
	w.writers["dht del"] = conditionalWriter{"delete", func(key, _, version string) bool {
		return outcome(run("", "del", "--if-version", version, key))
	}}
	w.writers["dht atomic"] = conditionalWriter{"put", func(key, value, version string) bool {
		return outcome(run(conditionalLine("put", key, value, version), "atomic"))
	}}
}

func (w *conditionWorld) addClient(d *driver) {
	// do returns the result or the error of a call. The calls batch and atomic get one operation.
	do := func(call, op string, with args) string {
		if call != op {
			with["op"] = op
			with = args{"operations": []args{with}}
		}
		result, end := d.do(w.t, target{Nodes: []string{w.node().Address()}}, call, with)
		return cmp.Or(end, strings.Trim(result, "[]"))
	}

	for _, call := range []string{"get", "batch", "atomic"} {
		w.readers[d.language+" "+call] = func(key string) string { return w.versionIn(do(call, "get", args{"key": key})) }
	}

	for _, c := range []struct{ call, op string }{{"put", "put"}, {"delete", "delete"}, {"batch", "put"}, {"atomic", "delete"}, {"atomic", "check"}} {
		w.writers[d.language+" "+c.call+" "+c.op] = conditionalWriter{c.op, func(key, value, version string) bool {
			with := args{"key": key, "version": json.Number(version)}
			switch {
			case version == absentVersion && d.language == "go":
				with["version"] = 0 // Value.Version of a missing key
			case version == absentVersion:
				with["version"] = version
			}
			if c.op == "put" {
				with["value"] = value
			}

			outcome := do(c.call, c.op, with)
			hasFailed := strings.Contains(outcome, "ConditionFailed") || strings.HasPrefix(outcome, "CheckFailed")
			return w.expectOutcome(!hasFailed && json.Valid([]byte(outcome)) && outcome[0] != '"', hasFailed, outcome)
		}}
	}
}
