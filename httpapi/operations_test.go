package httpapi_test

import (
	"bytes"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// observed is a server with a token for a/, whose log a test reads.
type observed struct {
	*fixture
	service *kv.Service
	tokens  *tokenFile
	headers []string
	log     bytes.Buffer
}

// withObserved runs a test once in the fast path, and once in net/http.
func withObserved(t *testing.T, access kv.AccessLog, test func(t *testing.T, o *observed)) {
	for _, header := range []string{"X: plain", "Trailer: X"} {
		file := newTokenFile(t, map[string]string{"web": "read:a/ write:a/", "ops": "metrics"})
		o := &observed{tokens: file, headers: []string{header, file.header("web"), "Content-Type: application/x-ndjson"}}
		var table *fakeTable
		simulatedWith(t, func() setup {
			table = newFakeTable()
			logger := slog.New(slog.NewTextHandler(&o.log, nil))
			o.service = kv.New(kv.Config{Table: table, Cluster: newFakeCluster(), Access: file.open(), AccessLog: access, Logger: logger})
			return setup{Service: o.service}
		}, func(t *testing.T, f *fixture) {
			f.table = table
			o.fixture = f
			test(t, o)
		})
	}
}

// linesOf sends a request, and returns the lines that it has logged, between their message and their client.
func (o *observed) linesOf(t *testing.T, request, body string, headers ...string) string {
	t.Helper()
	method, target, _ := strings.Cut(request, " ")
	o.log.Reset()
	o.do(t, method, target, body, append(headers, o.headers...)...)
	return o.lines(t)
}

func (o *observed) lines(t *testing.T) string {
	t.Helper()
	synctest.Wait()

	var lines []string
	for line := range strings.Lines(o.log.String()) {
		_, line, _ = strings.Cut(line, " op=")
		line, _, hasClient := strings.Cut(line, " client=web from=pipe")
		if !hasClient {
			t.Errorf("the line %q does not name its client", line)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, ", ")
}

func TestEveryOperationIsCountedAndLogged(t *testing.T) {
	withObserved(t, kv.LogAll, func(t *testing.T, o *observed) {
		o.table.failures = map[string]error{"a/bad": partition.ErrUnavailable}
		for _, c := range []struct{ request, body, want string }{
			{"PUT /db/a/k", "secret", "put key=a/k result=ok"},
			{"GET /db/a/k", "", "get key=a/k result=ok"},
			{"PATCH /db/a/k?ttl=9", "", "renew key=a/k result=ok"},
			{"POST /db/a/n?add=1", "", "add key=a/n result=ok"},
			{"LOCK /db/a/k", "me", "lock key=a/k result=ok"},
			{"LOCK /db/a/k", "you", "lock key=a/k result=locked"},
			{"UNLOCK /db/a/k", "", "unlock key=a/k result=ok"},
			{"DELETE /db/b", "", "delete key=b result=forbidden"},
			{"DELETE /db/a/%0A%1B", "", `delete key="a/\n\x1b" result=not_found`},
			{"GET /db/a/%FF", "", "get key64=YS// result=not_found"},
			{"GET /db?prefix=a/", "", "list key=a/ result=ok"},
			{"GET /healthz", "", ""},
			{"POST /db?op=delete", `{"key":"a/k"}` + "\n" + `{"key":"a/bad"}`, "delete key=a/k result=ok, delete key=a/bad result=unavailable"},
			{"POST /db?atomic", `{"key":"a/k","value":"v"}` + "\n" + `{"op":"get","key":"a/n"}`, "put key=a/k result=ok, get key=a/n result=ok"},
			{"POST /db?atomic", `{"op":"delete","key":"a/k"}` + "\n" + `{"op":"check","key":"a/n","if-none-match":"*"}`,
				"delete key=a/k result=skipped, check key=a/n result=condition_failed"},
			{"POST /db?atomic", "nonsense", `transaction key="" result=bad_request`},
		} {
			got := o.linesOf(t, c.request, c.body)
			if got != c.want {
				t.Errorf("%s: logged %q, want %q", c.request, got, c.want)
			}
		}

		for kind, want := range map[string][4]uint64{"read": {4, 1, 0, 0}, "write": {13, 2, 2, 1}, "list": {1, 0, 0, 0}} {
			load := o.service.Operations()[kind]
			got := [4]uint64{load.Requests, load.Conflicts, load.Refused, load.Failed}
			if got != want {
				t.Errorf("%s: got %v operations, conflicts, refusals and failures, want %v", kind, got, want)
			}
		}
	})
}

// Without the mark, the last line of a key would name a client whose value has since been overwritten.
func TestAccessLogShowsVersionsAndMarksReplays(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		const put = `{"key":"a/k","value":"v"}`
		for _, c := range []struct{ request, body, header, want string }{
			{"PUT /db/a/k", "v", "Idempotency-Key: 1", "version=1001"},
			{"PUT /db/a/k", "v", "Idempotency-Key: 1", "version=1001 repeated=true"},
			{"PUT /db/a/k", "v", "If-None-Match: *", ""},
			{"POST /db", put, "X: y", "version=1002"},
			{"POST /db?atomic", put, "Idempotency-Key: 2", "version=1003"},
			{"POST /db?atomic", put, "Idempotency-Key: 2", "version=1003 repeated=true"},
			{"LOCK /db/a/k", "me", "X: y", "version=1004"},
		} {
			o.linesOf(t, c.request, c.body, c.header)
			if _, got, _ := strings.Cut(o.log.String(), " took=0s"); strings.TrimSpace(got) != c.want {
				t.Errorf("%s with %s: logged %q, want %q at the end", c.request, c.header, o.log.String(), c.want)
			}
		}
	})
}

func TestAccessLogOmitsReadsInWritesMode(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		got := o.linesOf(t, "POST /db", `{"op":"get","key":"a/1"}`+"\n"+`{"key":"a/2","value":"v"}`)
		if got != "put key=a/2 result=ok" {
			t.Errorf("logged %q", got)
		}
	})
}

func TestBatchThatEndsEarlyCountsAsFailure(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		o.service.Drain()
		got := o.linesOf(t, "POST /db", strings.Repeat(`{"key":"a/k","value":"v"}`+"\n", 2))
		if got != `put key=a/k result=ok, batch key="" result=unavailable` {
			t.Errorf("logged %q", got)
		}
	})
}

func TestUsageCountsOperationsAndRanksClientsByRate(t *testing.T) {
	withObserved(t, kv.LogOff, func(t *testing.T, o *observed) {
		for range 5 {
			o.dial(t)
		}
		o.linesOf(t, "POST /db", strings.Repeat(`{"key":"a/hot","value":"v"}`+"\n", 20))
		for range 10 {
			o.linesOf(t, "POST /db?atomic", `{"key":"a/hot","value":"v","if-none-match":"*"}`)
		}

		u, _ := o.server.Usage()
		operations := func(rate float64) float64 { return math.Round(rate * 10) } // rates are averaged over 10 s
		if len(u.Clients) != 2 || u.Clients[0].Name != "web" || operations(u.Clients[0].Rate) != 30 {
			t.Errorf("got the clients %+v, want web first, with 30 operations", u.Clients)
		}
		if len(u.HotKeys) != 1 || operations(u.HotKeys[0].Rate) != 30 || operations(u.HotKeys[0].Conflicts) != 10 {
			t.Errorf("got the hot keys %+v, want one with 30 operations and 10 conflicts", u.HotKeys)
		}
	})
}

func TestRepeatedSlowRequestIsLoggedOnceWithoutItsFullKey(t *testing.T) {
	withObserved(t, kv.LogOff, func(t *testing.T, o *observed) {
		const line = `put took=2s waited_for="its client, or its own work" waited=2s primary="" folder=a/ result=ok`
		for _, c := range []struct{ why, prefer, want string }{
			{"it has asked to wait", "wait=9", ""},
			{"it is slow", "handling=strict", line},
			{"it is like the last", "handling=strict", ""},
		} {
			block := make(chan struct{})
			o.table.hold(nil, block)
			time.AfterFunc(2*time.Second, func() { close(block) })

			got := o.linesOf(t, "PUT /db/a/secret/k", "v", "Prefer: "+c.prefer)
			if got != c.want {
				t.Errorf("%s: logged %q, want %q", c.why, got, c.want)
			}
		}
	})
}

func TestMultiplexedCallsAreCountedAndLoggedForTheirClient(t *testing.T) {
	withObserved(t, kv.LogAll, func(t *testing.T, o *observed) {
		o.table.set("a/large", strings.Repeat("v", frame.MaxBody+1), 5)
		c := o.dialMux(t)

		c.expect(frame.Response, c.request("POST /db/a/k", "v", o.headers...))
		c.expect(frame.Declined, c.request("GET /db/a/large", "", o.headers...))
		c.expect(frame.Response, c.request("POST /db", `{"op":"delete","key":"a/k"}`, o.headers...))
		c.expect(frame.Response, c.request("GET /db/a/k", "", o.headers...))

		got := o.lines(t)
		if got != "put key=a/k result=ok, delete key=a/k result=ok, get key=a/k result=not_found" {
			t.Errorf("logged %q", got)
		}
		loads := o.service.Operations()
		if loads["read"].Requests != 1 || loads["write"].Requests != 2 {
			t.Errorf("counted %d reads and %d writes, want 1 and 2", loads["read"].Requests, loads["write"].Requests)
		}
		u, _ := o.server.Usage()
		for i := range u.Clients {
			u.Clients[i].Rate = math.Round(u.Clients[i].Rate * 10) // rates are averaged over 10 s
		}
		if !slices.Equal(u.Clients, []kv.Client{{Name: "web", Address: "pipe", Connections: 1, Rate: 3}}) {
			t.Errorf("got the clients %+v, want only web, with its connection", u.Clients)
		}
	})
}

func TestAccessLogNamesTokenRevokedDuringRequest(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		block := make(chan struct{})
		o.table.hold(nil, block)
		time.AfterFunc(time.Second, func() { o.tokens.write(o.tokens.without("web")) })
		time.AfterFunc(4*time.Second, func() { close(block) })

		got := o.linesOf(t, "PUT /db/a/k", "v")
		if !strings.HasPrefix(got, "put key=a/k result=ok") {
			t.Errorf("logged %q", got)
		}
	})
}

func TestAccessLogHasLastForwardedForAddress(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		o.do(t, "PUT", "/db/a/k", "v", append(o.headers, "X-Forwarded-For: claimed, 192.0.2.7")...)
		synctest.Wait()

		if !strings.HasSuffix(o.log.String(), " client=web from=pipe forwarded_for=192.0.2.7 took=0s version=1001\n") {
			t.Errorf("logged %q", &o.log)
		}
	})
}
