package httpapi

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/logsample"
)

// auditor writes the audit log: all requests that need the permission kv.Membership.
type auditor struct {
	service *kv.Service
	log     *slog.Logger
	sampled *slog.Logger // rate-limited logger for requests that change nothing
}

func newAuditor(service *kv.Service, logger *slog.Logger) *auditor {
	return &auditor{service, logger, logsample.Logger(logger)}
}

// record logs a request with its client and outcome. body is the start of the request body, which names the affected
// nodes.
func (a *auditor) record(r *http.Request, body string, err error) {
	level := slog.LevelInfo
	outcome := "done"
	if err != nil {
		level = slog.LevelWarn
		outcome = err.Error()
	}

	client := a.service.NameOf(callerOf(a.service, r))
	to := a.log
	ctx := r.Context()
	if !mayHaveChanged(r, err) {
		to = a.sampled
		if client != "" { // several machines may have the same token
			ctx = logsample.WithGroup(ctx, client+" "+hostOf(r.RemoteAddr))
		}
	}

	to.Log(ctx, level, "membership request",
		"request", excerpt.Of(r.Method+" "+r.URL.RequestURI()), "body", body, "client", client, "from", r.RemoteAddr, "outcome", outcome)
}

// describeClient returns a client's name and address, as far as they are known.
func (a *auditor) describeClient(r *http.Request) string {
	address := hostOf(r.RemoteAddr)
	if name := a.service.NameOf(callerOf(a.service, r)); name != "" {
		return fmt.Sprintf("%s (%s)", name, address)
	}
	return address
}

// mayHaveChanged reports whether a request may have changed the cluster. Logging of all other requests is rate-limited,
// because an unauthorized client, or any web page through a browser, can send an unlimited number of them.
func mayHaveChanged(r *http.Request, err error) bool {
	if (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.URL.Path != "/dht/leave" {
		return false
	}
	if err == nil {
		return true
	}
	status := problemOf(err).Status
	return status != http.StatusUnauthorized && status != http.StatusForbidden && status != http.StatusMethodNotAllowed
}

// bodyPrefix records the first bytes that are read from a body.
type bodyPrefix struct {
	io.ReadCloser
	text []byte
}

func (b *bodyPrefix) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	const maxLen = 256
	b.text = append(b.text, p[:min(n, maxLen-len(b.text))]...)
	return n, err
}
