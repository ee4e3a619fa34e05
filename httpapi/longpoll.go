package httpapi

import (
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// "Prefer: wait=60" makes a request a long poll of up to 60 s (RFC 7240, section 4.3). A GET waits until there is
// something new. A write with "*" as its condition waits until the condition holds. See kv.LongPoll.

// maxLongPoll is the longest wait. Clients that want to wait longer poll again.
const maxLongPoll = time.Hour

// longPoll returns the long poll that a request asks for, or nil. While the request waits, its connection has no
// timeouts and does not count towards Limits.Connections.
func (k *keyHandler) longPoll(w http.ResponseWriter, r *http.Request) *kv.LongPoll {
	timeout := preferredWait(r.Header)
	if timeout == 0 {
		return nil
	}

	onWait := func() (done func()) {
		w.Header().Set("Preference-Applied", fmt.Sprintf("wait=%d", timeout/time.Second))
		clearDeadlines(w) // when a deadline passes, net/http also cancels the request's context
		conn, _ := r.Context().Value(connKey{}).(net.Conn)
		k.conns.beginWaiting(conn)

		return func() {
			if !k.conns.endWaiting(conn) || k.conns.isShedding.Load() || k.service.Draining().Err() != nil {
				w.Header().Set("Connection", "close")
			}
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(responseTimeout))
		}
	}

	return &kv.LongPoll{Deadline: time.Now().Add(timeout), RequestBytes: headerBytes(r), OnWait: onWait}
}

// readWait returns the state of the key that a GET waits for.
func readWait(noneMatch *etags) partition.Wait {
	w := partition.Wait{Absent: noneMatch.any}
	if !noneMatch.given {
		w.Not = []partition.Stamp{0}
	}
	for _, number := range noneMatch.list {
		w.Not = append(w.Not, partition.Stamp(number))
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

// preferredWait returns how long a request is willing to wait, and 0 if it does not wait. As the RFC says, a
// value that cannot be parsed is ignored.
func preferredWait(h http.Header) time.Duration {
	text := preference(h, "wait")
	if text == "" {
		return 0
	}
	seconds, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return min(time.Duration(seconds)*time.Second, maxLongPoll)
}
