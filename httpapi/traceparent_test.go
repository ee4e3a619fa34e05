package httpapi_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/partition/kv"
)

const (
	traceID     = "b752cb0ee2343889038054395fd0f7a8"
	spanID      = "ace822bfce9fb2e3"
	traceparent = "traceparent: 00-" + traceID + "-" + spanID + "-01"
	traceField  = " trace_id=" + traceID
)

// expectLogSuffixes checks that the log has one line for each suffix, in order, and then clears the log.
func (o *observed) expectLogSuffixes(t *testing.T, request string, suffixes ...string) {
	t.Helper()
	synctest.Wait()
	defer o.log.Reset()

	lines := strings.Split(strings.TrimSuffix(o.log.String(), "\n"), "\n")
	if len(lines) != len(suffixes) {
		t.Fatalf("%s: logged %q, want %d lines", request, lines, len(suffixes))
	}
	for i, line := range lines {
		if !strings.HasSuffix(line, suffixes[i]) {
			t.Errorf("%s: logged %q, want the suffix %q", request, line, suffixes[i])
		}
	}
}

func TestAccessLogHasTraceIDForEveryOperation(t *testing.T) {
	const twoPuts = `{"key":"a/1","value":"v"}` + "\n" + `{"key":"a/2","value":"v"}`

	withObserved(t, kv.LogAll, func(t *testing.T, o *observed) {
		headers := append(o.headers, traceparent)
		multiplexed := o.dialMux(t)
		for _, target := range []string{"/db", "/db?atomic"} {
			o.do(t, "POST", target, twoPuts, headers...)
			o.expectLogSuffixes(t, target, traceField, traceField)

			multiplexed.expect(frame.Response, multiplexed.request("POST "+target, twoPuts, headers...))
			o.expectLogSuffixes(t, "multiplexed "+target, traceField, traceField)
		}

		for _, target := range []string{"/db/a/1", "/db/forbidden", "/db?prefix=a/", "/db?prefix=a/&watch&since=invalid"} {
			o.do(t, "GET", target, "", headers...)
			o.expectLogSuffixes(t, target, "from=pipe took=0s"+traceField)
		}
	})
}

func TestSlowRequestLogsDurationAndTraceID(t *testing.T) {
	for _, path := range []string{"HTTP", "multiplexed"} {
		withObserved(t, kv.LogAll, func(t *testing.T, o *observed) {
			headers := append(o.headers, traceparent, "X-Forwarded-For: 192.0.2.7")
			block := make(chan struct{})
			o.table.hold(nil, block)
			time.AfterFunc(2*time.Second+1250*time.Microsecond, func() { close(block) })

			if path == "HTTP" {
				o.do(t, "POST", "/db/a/k", "v", headers...)
			} else {
				c := o.dialMux(t)
				c.expect(frame.Response, c.request("POST /db/a/k", "v", headers...))
			}

			const client = "result=ok client=web from=pipe forwarded_for=192.0.2.7"
			accessLine := "key=a/k " + client + " took=2.00125s version=1001" + traceField
			slowLine := "folder=a/ " + client + traceField
			o.expectLogSuffixes(t, path, accessLine, slowLine)
		})
	}
}

// The requests share their connections, so this also checks that a request does not inherit the previous trace ID.
func TestTraceIDIsLoggedOnlyForValidTraceparent(t *testing.T) {
	replace := func(old, with string) []string { return []string{strings.Replace(traceparent, old, with, 1)} }
	laterVersion := replace(" 00-", " 0a-")[0]
	cases := []struct {
		name    string
		headers []string
		want    string
	}{
		{"valid", []string{traceparent}, traceField},
		{"absent", nil, ""},
		{"not sampled", replace("-01", "-00"), traceField},
		{"empty", []string{"traceparent:"}, ""},
		{"later version", []string{laterVersion}, traceField},
		{"later version with extra field", []string{laterVersion + "-more"}, traceField},
		{"later version with long flags", []string{laterVersion + "0"}, ""},
		{"version 00 with extra field", []string{traceparent + "-more"}, ""},
		{"trailing dash", []string{traceparent + "-"}, ""},
		{"forbidden version", replace(" 00-", " ff-"), ""},
		{"short version", replace(" 00-", " 0-"), ""},
		{"repeated header", []string{traceparent, traceparent}, ""},
		{"upper case", replace(traceID, strings.ToUpper(traceID)), ""},
		{"not hexadecimal", replace("b752", `x" y`), ""},
		{"short trace ID", replace(traceID, traceID[1:]), ""},
		{"zero trace ID", replace(traceID, strings.Repeat("0", 32)), ""},
		{"zero span ID", replace(spanID, strings.Repeat("0", 16)), ""},
		{"no flags", replace("-01", ""), ""},
	}

	withObserved(t, kv.LogAll, func(t *testing.T, o *observed) {
		plain := o.dial(t)
		multiplexed := o.dialMux(t)
		for _, c := range cases {
			headers := append(c.headers, o.headers...)
			plain.send("GET /db/a/k HTTP/1.1\r\nHost: x\r\n" + strings.Join(headers, "\r\n") + "\r\n\r\n")
			plain.receive("GET").expect(t, 200, "")
			o.expectLogSuffixes(t, c.name, "took=0s"+c.want)

			multiplexed.expect(frame.Response, multiplexed.request("GET /db/a/k", "", headers...)).expect(t, 200, "")
			o.expectLogSuffixes(t, "multiplexed, "+c.name, "took=0s"+c.want)
		}
	})
}

// The one allocation is the copy that the fast path makes of any header line that differs from the previous request.
func TestTraceparentStaysOnFastPathAndAddsOneAllocation(t *testing.T) {
	const requests = 500
	allocationsPerRequest := func(header func(i int) string) float64 {
		var text []byte
		for i := range requests {
			text = fmt.Appendf(text, "GET /db/k HTTP/1.1\r\nHost: x\r\n%s\r\n", header(i))
		}

		server := newFixture(setup{}).server
		total := testing.AllocsPerRun(5, func() {
			c := &scriptedConn{text: text, size: len(text)}
			server.FastPath(c)
			served := strings.Count(c.response.String(), "HTTP/1.1 200 OK")
			if served != requests {
				t.Fatalf("the fast path served %d requests, want %d", served, requests)
			}
		})
		return total / requests
	}

	without := allocationsPerRequest(func(int) string { return "" })
	with := allocationsPerRequest(func(i int) string { return fmt.Sprintf("traceparent: 00-%032x-%s-01\r\n", i+1, spanID) })

	t.Logf("allocations per request: %.1f without traceparent, %.1f with it", without, with)
	if math.Round(with-without) > 1 {
		t.Errorf("traceparent adds %.1f allocations per request, want at most 1", with-without)
	}
}
