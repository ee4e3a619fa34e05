package client

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"pipelinedht/httpapi/record"
)

// A restore looks up the cluster's current versions for three reasons. A repeated restore would otherwise resend every
// value at background speed, only for the primary to skip it. A renewal keeps the version, so only a lookup reveals a
// different expiry. And replacing a value safely needs its version (restore_replace.go).
//
// The restore uses the cheapest lookup that works:
//
//   1. None, if the cluster had no keys at the start.
//   2. Listing the cluster's partition in step with the backup's partition, since both are sorted.
//   3. Reading the keys.

const (
	// minComparedBytes is how many bytes of a partition are looked up key by key before a listing starts. For less
	// data, a listing would cost more.
	minComparedBytes = 16 << 10
	// maxListedPerMatch limits how many keys are listed per key that is also in the backup. It stops the listing of a
	// partition in which most keys are not in the backup.
	maxListedPerMatch = 4
	// ttlTolerance is the largest difference at which two expiries count as equal. A backup, a write and a read each
	// round a TTL by up to half a second, and a snapshot's time is truncated to whole seconds.
	ttlTolerance = 3 * time.Second
)

// keyState is a key's version and TTL in the cluster, at some time between requested and received.
type keyState struct {
	version uint64 // 0 if the key was absent
	ttl     time.Duration

	requested, received time.Time
}

// absent is the state of a key without a value.
var absent = new(keyState)

// stateOf returns the state of a record that has just been received.
func stateOf(r *record.Record, requested time.Time) *keyState {
	return &keyState{version: r.Version, ttl: r.TTL, requested: requested, received: time.Now()}
}

// isPresent reports whether the cluster is known to have the saved version.
func (s *savedRecord) isPresent() bool {
	return s.current != nil && s.current.version != 0 && s.current.version == s.Version
}

// hasSameExpiry reports whether the key expires at the same time in the backup and in the cluster, within ttlTolerance.
func (s *savedRecord) hasSameExpiry() bool {
	if s.TTL == 0 || s.current.ttl == 0 {
		return s.TTL == s.current.ttl
	}

	expiry := s.saved.Add(s.TTL)
	earliest := s.current.requested.Add(s.current.ttl - ttlTolerance)
	latest := s.current.received.Add(s.current.ttl + ttlTolerance)
	return expiry.After(earliest) && expiry.Before(latest)
}

// hasKeysToCompare reports whether the cluster may have keys with the prefix that this client can read. A token may be
// allowed only to write.
func hasKeysToCompare(ctx context.Context, stream *retrier, prefix string) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout) // a listing waits for every partition, and this check is only an optimization
	defer cancel()

	request := call{method: http.MethodGet, path: "/db", query: "limit=1&prefix=" + url.QueryEscape(prefix)}
	body, header, err := stream.session.currentNode().fetch(ctx, request)
	if err != nil {
		return !isRejection(err)
	}
	_, hasMore := nextPage(header, "after")
	return len(body) > 0 || hasMore
}

// readStates reads each record's version and TTL from the cluster into savedRecord.current, unless they are already
// known. The field stays nil if the cluster rejects the read.
func readStates(ctx context.Context, stream *retrier, records []savedRecord) error {
	var unknown []*savedRecord
	var reads []record.Operation
	for i := range records {
		if s := &records[i]; s.current == nil {
			unknown = append(unknown, s)
			reads = append(reads, keyOperation("get", s.Key))
		}
	}

	return executeBatch(ctx, stream, reads, func(attempt *batchAttempt, i int, a record.Answer) {
		if a.Status == http.StatusOK || a.Missing {
			unknown[i].current = stateOf(&a.Record, attempt.start)
		}
	})
}

// versionCursor lists one partition of the cluster, to look up the keys of the backup's corresponding partition in
// order.
type versionCursor struct {
	partition int
	prefix    string

	previous        string      // the key of the last record
	bytes           int         // total size of the records looked up so far
	page            []listedKey // listed keys that the cursor has not passed yet
	isLastPage      bool
	hasFailed       bool
	listed, matches int
}

type listedKey struct {
	key   string
	state *keyState
}

// find returns the state of a record's key, or nil if the listing does not cover the key. Keys must ascend from call to
// call.
func (v *versionCursor) find(ctx context.Context, stream *retrier, r *record.Record) *keyState {
	v.skipTo(r.Key)
	if len(v.page) == 0 && v.isWorthListing() {
		v.list(ctx, stream.session.currentNode())
		v.skipTo(r.Key)
	}
	v.previous = r.Key
	v.bytes += len(r.Key) + len(r.Value)

	if len(v.page) > 0 && v.page[0].key == r.Key {
		v.matches++
		return v.page[0].state
	}
	if len(v.page) > 0 || v.isLastPage {
		return absent
	}
	return nil
}

func (v *versionCursor) skipTo(key string) {
	for len(v.page) > 0 && v.page[0].key < key {
		v.page = v.page[1:]
	}
}

func (v *versionCursor) isWorthListing() bool {
	return !v.isLastPage && !v.hasFailed && v.bytes >= minComparedBytes && v.listed <= v.matches*maxListedPerMatch
}

// list reads the next page. It does not retry: after a failure, find returns nil for the remaining keys, and reading
// those keys can fail over.
func (v *versionCursor) list(ctx context.Context, node session) {
	ctx, idle := withIdleTimeout(ctx, idleTimeout)
	defer idle.stop()
	requested := time.Now()
	request := (&Listing{Prefix: v.prefix, After: v.previous}).call(listPageSize)
	request.query += "&partition=" + strconv.Itoa(v.partition)
	body, header, err := node.fetch(ctx, request)
	if err != nil {
		v.hasFailed = true
		return
	}

	for line := range bytes.Lines(body) {
		if r, err := record.Parse(line); err == nil {
			v.page = append(v.page, listedKey{r.Key, stateOf(&r, requested)})
		}
	}
	_, hasMore := nextPage(header, "after")
	v.isLastPage = !hasMore
	v.listed += len(v.page)
}
