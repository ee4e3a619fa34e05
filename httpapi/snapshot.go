package httpapi

import (
	"bufio"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// serveSnapshot streams a point-in-time snapshot of one partition or, for an incremental backup, only its changes. The
// first line gives the partition number and the time.
func (s *listHandler) serveSnapshot(w http.ResponseWriter, r *http.Request, l *listQuery) error {
	snapshot, err := s.service.Snapshot(r.Context(), callerOf(s.service, r), l.Partitions[0], l.Prefix)
	if err != nil {
		return err
	}
	defer snapshot.Close()
	snapshot.View = l.view

	clearDeadlines(w)
	out := listingWriter{
		loader: snapshot.Loader, ctx: r.Context(), format: formatLines, values: true, before: "\n",
		// Buffer a short snapshot so that it gets a Content-Length. A long snapshot would need too much memory, and
		// relies on snapshotEnd to show that it is complete.
		client: streamWriter{w: w, holdBytes: kv.SmallValue},
	}
	out.buf = bufio.NewWriterSize(&out.client, listingBuffer)
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}

	event := "snapshot"
	if l.view.Changes {
		event = "changes"
	}
	var start time.Time
	err = snapshot.Read(r.Context(), out.client.setEnforceMinRate, func(page partition.Page) error {
		if start.IsZero() {
			start = time.Now()
			setLastTransaction(w.Header(), page.TxnAge)
			fmt.Fprintf(out.buf, `{"event":%q,"partition":%d,"cluster":%q,"time":%q,"end":%q}`,
				event, l.Partitions[0], page.Cluster, start.UTC().Format(time.RFC3339), snapshotEnd)
		}
		return writeSnapshotPage(&out, page.Items, time.Since(start))
	})
	if start.IsZero() {
		return err
	}

	if err == nil {
		out.buf.WriteString(snapshotEnd + "\n")
	}
	return out.finish(err)
}

// writeSnapshotPage writes one page of records. Readers count TTLs from the time in the snapshot's first line, so the
// time elapsed since then is added to each TTL.
func writeSnapshotPage(out *listingWriter, items []partition.Listed, elapsed time.Duration) error {
	for _, item := range items {
		if item.Record.Tombstone {
			out.buf.WriteString(out.before + "{")
			record.WriteMember(out.buf, "key", item.Key)
			out.buf.WriteString(`,"op":"delete"}`)
			continue
		}

		if item.TTL != 0 {
			item.TTL = min(item.TTL+elapsed, kv.MaxTTL)
		}
		if _, err := out.writeRecord(out.before, &item); err != nil {
			return err
		}
	}
	return out.buf.Flush()
}

// setLastTransaction reports the age of the partition's last transaction in a header. A client that reads independent
// snapshots uses it to decide whether its backup may contain a partial transaction.
func setLastTransaction(h http.Header, age time.Duration) {
	const name = "DHT-Last-Transaction"
	if age == partition.NoTxn {
		h.Set(name, "none")
	} else if age > 0 {
		h.Set(name, strconv.FormatInt(age.Milliseconds(), 10))
	}
}

// snapshotEnd is a terminator that is announced in the first line of a snapshot and appended to the last line only. It
// lets readers detect a truncated snapshot, both behind any proxy and inside a backup file. JSON parsers ignore it.
const snapshotEnd = " "
