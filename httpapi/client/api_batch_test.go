package client_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestBatchSplitsRequestsAndRenumbersLines(t *testing.T) {
	var requests []string
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests = append(requests, string(body))
		if r.Method != "POST" || r.RequestURI != "/db" || r.Header.Get("Content-Type") != "application/x-ndjson" {
			t.Errorf("got a %s of %s, %v", r.Method, r.RequestURI, r.Header)
		}
		for i := range strings.Count(string(body), "\n") {
			if i == 1 {
				io.WriteString(w, "{\"status\":412,\"line\":2,\"key\":\"k\",\"etag\":\"7\"}\n")
			} else {
				io.WriteString(w, "{\"status\":200,\"etag\":\"8\"}\n")
			}
		}
	})

	large := []byte(strings.Repeat("v", 200_000))
	var failed []int
	results := 0
	for a, err := range c.Batch(t.Context(), slices.Values([]record.Operation{
		{Key: "a", Value: large}, {Op: "delete", Key: "b", IfMatch: "7"},
		{Key: "c", Value: large}, {Key: "d", Value: large},
		{Op: "get", Key: "e"}, {Op: "get", Key: "f"},
	})) {
		if err != nil {
			t.Fatal(err)
		}
		if results++; a.Key != string(rune('a'+results-1)) && a.Key != "k" {
			t.Errorf("result %d is about %q", results, a.Key) // this node does not name the key
		}
		if a.Line != 0 {
			failed = append(failed, a.Line)
		}
	}

	if results != 6 || len(requests) != 2 || !slices.Equal(failed, []int{2, 6}) {
		t.Errorf("%d results from %d requests; %v failed, want 6 of 2, and lines 2 and 6", results, len(requests), failed)
	}
	if want := `{"op":"delete","if-match":"7","key":"b"}`; !strings.Contains(requests[0], "\n"+want+"\n") {
		t.Errorf("%s is not in what was sent", want)
	}
}

func TestInterruptedBatchYieldsPartialResultsAndError(t *testing.T) {
	for name, c := range map[string]struct {
		body string
		want error
	}{
		"the node stops":       {`{"status":503,"ended":true,"line":2,"detail":"the node stops"}` + "\n", client.ErrNotDone},
		"the connection stops": {`{"status":`, client.ErrUnknown},
	} {
		n := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			io.WriteString(w, "{\"status\":200}\n"+c.body)
		})
		results := 0
		var last error
		for _, err := range n.Batch(t.Context(), slices.Values(make([]record.Operation, 3))) {
			if last = err; err == nil {
				results++
			}
		}
		expectKind(t, name, last, c.want)
		if results != 1 {
			t.Errorf("%s: got %d results, want 1", name, results)
		}
	}
}

func TestBatchRoundsTTLUp(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, "{\"status\":200}\n") }))
	for range c.Batch(t.Context(), slices.Values([]record.Operation{{Key: "k", TTL: 1400 * time.Millisecond}})) {
	}
	if want := `{"key":"k","ttl":2}` + "\n"; got.body != want {
		t.Errorf("sent %q, want %q", got.body, want)
	}
}

// brokenResponses are the ways in which the response to a batch can end after its first result.
var brokenResponses = map[string]string{
	"the node stops":       `{"status":200}` + "\n" + `{"status":503,"ended":true,"line":2}` + "\n",
	"the connection stops": `{"status":200}` + "\n" + `{"status":`,
}

func TestBatchOfGetsResumesAtAnotherNode(t *testing.T) {
	for name, broken := range brokenResponses {
		simulated(t, func(t *testing.T) {
			var rest []byte
			first := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, broken) })
			second := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/db" {
					rest, _ = io.ReadAll(r.Body)
				}
				io.WriteString(w, `{"status":200}`+"\n"+`{"status":403,"line":2}`+"\n")
			})

			var got []string
			for a, err := range newClient(t, first.Address(), second.Address()).Batch(t.Context(), gets("a", "b", "c")) {
				mustSucceed(t, err)
				got = append(got, fmt.Sprint(a.Key, a.Line))
				time.Sleep(2 * time.Minute)
			}

			if want := []string{"a0", "b0", "c3"}; !slices.Equal(got, want) {
				t.Errorf("%s: got the keys and lines %v, want %v", name, got, want)
			}
			if want := `{"op":"get","key":"b"}` + "\n" + `{"op":"get","key":"c"}` + "\n"; string(rest) != want {
				t.Errorf("%s: the second node got %q, want %q", name, rest, want)
			}
		})
	}
}

func TestBatchWithWriteIsNotResumed(t *testing.T) {
	for name, broken := range brokenResponses {
		withMachines(t, func(t *testing.T, m *machines) {
			c := m.clientAtA()
			m.a.set(behavior{keys: func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, broken) }})

			var last error
			for _, err := range c.Batch(t.Context(), slices.Values([]record.Operation{{Op: "get"}, {Op: "delete"}, {Op: "get"}})) {
				last = err
			}

			if last == nil {
				t.Errorf("%s: got no error", name)
			}
			m.b.expect(t, "/db", 0)
		})
	}
}

func TestBatchOfReadsReturnsErrNotDoneWhenNodeIsDown(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{down: true})

		expectKind(t, "gets", callGets(t.Context(), m.network.Client(m.a.address)), client.ErrNotDone)
	})
}
