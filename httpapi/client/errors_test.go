package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
)

func TestErrorsDistinguishNotDoneFromUnknown(t *testing.T) {
	respond := func(status int, header ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			for _, h := range header {
				w.Header().Set("DHT-Outcome", h)
			}
			w.WriteHeader(status)
			io.WriteString(w, "what is wrong and what to do\n")
		}
	}
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	for _, c := range []struct {
		name        string
		handler     http.HandlerFunc
		write, read error
		words       string
	}{
		{"status 400", respond(400), client.ErrNotDone, client.ErrNotDone, "what is wrong and what to do (status 400)"},
		{"status 412", respond(412), client.ErrCondition, client.ErrCondition, "status 412"},
		{"status 503", respond(503), client.ErrNotDone, client.ErrNotDone, "status 503"},
		{"status 504", respond(504, "unknown"), client.ErrUnknown, client.ErrNotDone, "status 504"},
		{"status 500", respond(500), client.ErrUnknown, client.ErrNotDone, "status 500"},
		{"a redirect, which the contract does not have", respond(307), client.ErrNotDone, client.ErrNotDone, "status 307"},
		{"a connection that breaks", hangUp, client.ErrUnknown, client.ErrNotDone, "EOF"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := fakeNodeClient(t, c.handler)
			_, putErr := n.Put(t.Context(), "k", []byte("v"), client.PutOptions{})
			_, deleteErr := n.Delete(t.Context(), "k", client.Condition{})
			for op, err := range map[string]error{"put": putErr, "delete": deleteErr, "leave": n.Leave(t.Context())} {
				expectKind(t, op, err, c.write)
				if !strings.Contains(err.Error(), c.words) {
					t.Errorf("%s: got %q, want %q in it", op, err, c.words)
				}
			}
			_, err := n.Get(t.Context(), "k")
			expectKind(t, "get", err, c.read)
			_, err = n.Ring(t.Context())
			expectKind(t, "ring", err, c.read)
		})
	}
}

func TestConnectionRefusedIsNotDone(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	_, err = client.New(ln.Addr().String()).Put(t.Context(), "k", nil, client.PutOptions{})
	expectKind(t, "put", err, client.ErrNotDone)
}

func TestCancelledWriteIsUnknown(t *testing.T) {
	arrived := make(chan struct{})
	c := fakeNodeClient(t, func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		close(arrived)
		<-r.Context().Done()
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	_, err := c.Put(ctx, "k", []byte("v"), client.PutOptions{})
	expectKind(t, "put", err, client.ErrUnknown)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled in it", err)
	}
}
