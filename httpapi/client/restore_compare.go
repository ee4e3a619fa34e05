package client

import (
	"bytes"
	"context"
	"strconv"

	"pipelinedht/httpapi/record"
)

// A primary does not write a version that it has already. But a restore that runs again would still send every value,
// at the pace of background work. So it lists the versions of a partition beside the backup's, which are in the same
// order. This only saves time: whatever it cannot tell is sent.

const (
	// minComparedBytes is how much of a partition is simply sent, because a listing would cost more.
	minComparedBytes = 16 << 10
	// maxListedPerMatch ends the comparison of a partition that has mostly other keys or versions than the backup.
	maxListedPerMatch = 4
)

// versionCursor follows the records of one partition of a backup through the same partition of the cluster.
type versionCursor struct {
	partition int
	prefix    string

	previous        string          // the key of the last record
	bytes           int             // of the records so far
	page            []record.Record // the listed keys that are still ahead
	hasEnded        bool            // no page follows
	listed, matches int
}

// has reports whether the cluster is known to have this version of the record. Keys must ascend from call to call.
func (v *versionCursor) has(ctx context.Context, stream *retrier, r *record.Record) bool {
	v.skipTo(r.Key)
	if len(v.page) == 0 && v.isWorthListing() {
		v.list(ctx, stream.session.currentNode())
		v.skipTo(r.Key)
	}
	v.previous = r.Key
	v.bytes += len(r.Key) + len(r.Value)

	isMatch := len(v.page) > 0 && v.page[0].Key == r.Key && v.page[0].Version == r.Version
	if isMatch {
		v.matches++
	}
	return isMatch
}

func (v *versionCursor) skipTo(key string) {
	for len(v.page) > 0 && v.page[0].Key < key {
		v.page = v.page[1:]
	}
}

func (v *versionCursor) isWorthListing() bool {
	return !v.hasEnded && v.bytes >= minComparedBytes && v.listed <= v.matches*maxListedPerMatch
}

// list reads the next page. A failure ends the comparison, since a token may be allowed to write and not to read.
func (v *versionCursor) list(ctx context.Context, node session) {
	ctx, idle := withIdleTimeout(ctx, idleTimeout)
	defer idle.stop()
	request := (&Listing{Prefix: v.prefix, After: v.previous}).call(listPageSize)
	request.query += "&partition=" + strconv.Itoa(v.partition)
	body, header, err := node.fetch(ctx, request)
	if err != nil {
		v.hasEnded = true
		return
	}

	for line := range bytes.Lines(body) {
		if r, err := record.Parse(line); err == nil {
			v.page = append(v.page, r)
		}
	}
	_, hasMore := nextPage(header, "after")
	v.hasEnded = !hasMore
	v.listed += len(v.page)
}
