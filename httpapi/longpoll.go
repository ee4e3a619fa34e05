package httpapi

import (
	"fmt"
	"net/http"
	"time"

	"pipelinedht/httpapi/internal/httpconn"
	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// "Prefer: wait=60" makes a request a long poll of up to 60 s (RFC 7240, section 4.3). A GET waits until the key
// exists, or no longer matches If-None-Match. A write with "*" as its condition waits until the condition holds. See
// kv.LongPoll.

// longPoll returns the long poll that a request asks for, or nil. While the request waits, its connection has no
// timeouts and does not count towards Limits.Connections.
func (k *keyHandler) longPoll(w http.ResponseWriter, r *http.Request) *kv.LongPoll {
	timeout := syntax.PreferredWait(r.Header)
	if timeout == 0 {
		return nil
	}

	onWait := func() (done func()) {
		w.Header().Set("Preference-Applied", fmt.Sprintf("wait=%d", timeout/time.Second))
		clearDeadlines(w) // when a deadline passes, net/http also cancels the request's context
		endLongPoll := k.conns.BeginLongPoll(r.Context())

		return func() {
			withinLimit := endLongPoll()
			if !withinLimit || k.conns.IsShedding() || k.service.Draining().Err() != nil {
				w.Header().Set("Connection", "close")
			}
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(httpconn.ResponseTimeout))
		}
	}

	return &kv.LongPoll{Deadline: time.Now().Add(timeout), RequestBytes: headerBytes(r), OnWait: onWait}
}

// readWait returns the state of the key that a GET waits for.
func readWait(noneMatch *etags) partition.Wait {
	w := partition.Wait{Absent: noneMatch.any}
	if !noneMatch.given || noneMatch.absent {
		w.Not = []partition.Timestamp{0}
	}
	for _, number := range noneMatch.list {
		w.Not = append(w.Not, partition.Timestamp(number))
	}
	return w
}

// headerBytes estimates the memory that a request's URL and headers take.
func headerBytes(r *http.Request) int {
	const eachLine = 64
	size := len(r.RequestURI)
	for name, lines := range r.Header {
		size += len(name)
		for _, line := range lines {
			size += len(line) + eachLine
		}
	}
	return size
}
