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

// A primary does not write a version that it has already. But a restore that runs again would still send every value,
// at the pace of background work. Nor would it learn that a key expires at another time, since a renewal keeps the
// version. And to replace a value safely, it needs that value's version (restore_replace.go). So a restore looks up what
// the cluster has, in the cheapest way that works:
//
//  1. Not at all, if the cluster had no keys at the start.
//  2. By listing a partition beside the backup's, which is in the same order.
//  3. By reading the keys.

const (
	// minComparedBytes is how much of a partition is simply read, because a listing would cost more.
	minComparedBytes = 16 << 10
	// maxListedPerMatch ends the listing of a partition that has mostly other keys than the backup.
	maxListedPerMatch = 4
	// ttlTolerance is by how much two expiries may differ and count as equal. A backup, a write and a read each round a
	// TTL by up to half a second, and a snapshot's time lacks up to a second.
	ttlTolerance = 3 * time.Second
)

// keyState is what the cluster had for a key, at some time between requested and received.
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

// hasSameExpiry compares the saved expiry with that of s.current.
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
	ctx, cancel := context.WithTimeout(ctx, connectTimeout) // a listing waits for every partition, and the answer only saves time
	defer cancel()

	request := call{method: http.MethodGet, path: "/db", query: "limit=1&prefix=" + url.QueryEscape(prefix)}
	body, header, err := stream.session.currentNode().fetch(ctx, request)
	if err != nil {
		return !isRefusal(err)
	}
	_, hasMore := nextPage(header, "after")
	return len(body) > 0 || hasMore
}

// readStates sets the current state of the records that lack it, unless the cluster refuses to tell.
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

// versionCursor follows the records of one partition of a backup through the same partition of the cluster.
type versionCursor struct {
	partition int
	prefix    string

	previous        string      // the key of the last record
	bytes           int         // of the records so far
	page            []listedKey // those that are still ahead
	isLastPage      bool
	hasFailed       bool
	listed, matches int
}

type listedKey struct {
	key   string
	state *keyState
}

// find returns the state of a record's key, or nil if the listing does not tell. Keys must ascend from call to call.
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

// list reads the next page. After a failure, the partition's other keys are read, which fails over.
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
