package httpapi

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"pipelinedht/partition/kv"
)

// auditor logs the requests to change the membership.
type auditor struct {
	service *kv.Service
	log     *slog.Logger
	sampled *slog.Logger // for requests that change nothing
}

func newAuditor(service *kv.Service, logger *slog.Logger) *auditor {
	return &auditor{service, logger, Sparse(logger)}
}

// record logs a request to change the membership, with the client's name and address, and its outcome. body
// has the names of the nodes that the request is about.
func (a *auditor) record(r *http.Request, body string, err error) {
	level, outcome := slog.LevelInfo, "done"
	if err != nil {
		level, outcome = slog.LevelWarn, err.Error()
	}
	client, to, ctx := a.service.NameOf(callerOf(a.service, r)), a.log, r.Context()
	if !mayHaveChanged(r, err) {
		to = a.sampled
		if client != "" { // several machines may have the same token
			ctx = context.WithValue(ctx, sampleKey{}, client+" "+hostOf(r.RemoteAddr))
		}
	}
	to.Log(ctx, level, "membership request",
		"request", shorten(r.Method+" "+r.URL.RequestURI()), "body", body, "client", client, "from", r.RemoteAddr, "outcome", outcome)
}

// describeClient returns a client's name and address, as far as they are known.
func (a *auditor) describeClient(r *http.Request) string {
	address := hostOf(r.RemoteAddr)
	if name := a.service.NameOf(callerOf(a.service, r)); name != "" {
		return fmt.Sprintf("%s (%s)", name, address)
	}
	return address
}

// mayHaveChanged reports whether a request may have changed something. A client without the right to a change can
// ask for it again and again, and any page can make a browser do so.
func mayHaveChanged(r *http.Request, err error) bool {
	if (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.URL.Path != "/dht/leave" {
		return false
	}
	if err == nil {
		return true
	}
	status, _ := statusOf(err)
	return status != http.StatusUnauthorized && status != http.StatusForbidden && status != http.StatusMethodNotAllowed
}

// bodyPrefix keeps the beginning of a body.
type bodyPrefix struct {
	io.ReadCloser
	text []byte
}

func (b *bodyPrefix) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	const most = 256
	b.text = append(b.text, p[:min(n, most-len(b.text))]...)
	return n, err
}
