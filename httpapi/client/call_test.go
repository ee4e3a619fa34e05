package client_test

import (
	"errors"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
)

// A proxy, a captive portal or a server on the wrong port may respond to anything with 200.
func TestResponseFromNonNodeIsAnError(t *testing.T) {
	c := fakeServerClient(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		io.WriteString(w, "<html>Please log in")
	})

	if value, err := c.Get(t.Context(), "k"); !errors.Is(err, client.ErrNotDone) {
		t.Errorf("get: got %+v, %v", value, err)
	}
	if version, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); !errors.Is(err, client.ErrUnknown) {
		t.Errorf("put: got %d, %v", version, err)
	}
	if _, err := c.Delete(t.Context(), "k", client.Condition{}); !errors.Is(err, client.ErrUnknown) {
		t.Errorf("delete: got %v", err)
	}

	var reqErr error
	for key, err := range c.Keys(t.Context()) {
		if reqErr = err; err == nil {
			t.Errorf("keys: got %q", key)
		}
	}
	if reqErr == nil {
		t.Error("keys: the list ends without an error")
	}

	if err := c.Ready(t.Context()); err == nil {
		t.Error("it is ready")
	}

	c = fakeServerClient(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(502)
		io.WriteString(w, "<html>"+strings.Repeat("<br>", 100))
	})
	if _, err := c.Get(t.Context(), "k"); err == nil || strings.Contains(err.Error(), "<") || !strings.Contains(err.Error(), "Bad Gateway") {
		t.Errorf("get: %v", err)
	}
}

// A node ignores a number of more than 32 bits, and would not wait at all.
func TestWaitPreferenceIsCappedAtOneHour(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(http.Header, io.Writer) {}))
	condition := client.Condition{IfAbsent: true, Wait: math.MaxInt64}
	if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{Condition: condition}); err != nil || got.header.Get("Prefer") != "wait=3600, handling=lenient" {
		t.Errorf("got %v, and sent Prefer: %q", err, got.header.Get("Prefer"))
	}
}

func TestLargeBodyUsesExpectContinue(t *testing.T) {
	var sent int64
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Expect") != "100-continue" {
			sent, _ = io.Copy(io.Discard, r.Body)
		}
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})
	_, err := c.Put(t.Context(), "k", make([]byte, 2<<20), client.PutOptions{})
	expectKind(t, "put", err, client.ErrNotDone)
	if sent != 0 {
		t.Errorf("%d bytes were sent to a node that refused them", sent)
	}
}

func TestRequestHasOnePreferLine(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(http.Header, io.Writer) {}))
	for want, call := range map[string]func(){
		"handling=lenient":          func() { c.Get(t.Context(), "k") },
		"wait=50, handling=lenient": func() { c.Wait(t.Context(), "k", 7) },
		"length=last-line":          func() { firstError(c.List(t.Context(), client.Listing{})) },
	} {
		call()
		if lines := got.header.Values("Prefer"); len(lines) != 1 || lines[0] != want {
			t.Errorf("got the lines %q, want only %q", lines, want)
		}
	}
}
