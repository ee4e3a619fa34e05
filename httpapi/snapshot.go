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

// serveSnapshot streams all records that a partition had at one moment, or the changes in a view. The first line has the
// number of the partition and the time.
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
		// A short snapshot gets a Content-Length. A long one would take too much memory for that, and its last line shows
		// that it is complete.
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
	err = snapshot.Read(r.Context(), out.client.setUrgent, func(page partition.Page) error {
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

// writeSnapshotPage writes records that were read some time after the first line. Readers count TTLs from that line.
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

// setLastTransaction tells the reader of a plain snapshot whether its backup may have half a transaction.
func setLastTransaction(h http.Header, age time.Duration) {
	const name = "DHT-Last-Transaction"
	if age == partition.NoTxn {
		h.Set(name, "none")
	} else if age > 0 {
		h.Set(name, strconv.FormatInt(age.Milliseconds(), 10))
	}
}

// snapshotEnd is appended to the last line of a snapshot, and to no other line. The first line announces it. So a
// reader can detect truncation, whatever proxies are in between, and so can the reader of a backup for each of its
// partitions. A JSON parser ignores it.
const snapshotEnd = " "
