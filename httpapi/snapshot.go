package httpapi

import (
	"bufio"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// serveSnapshot streams all records that a partition had at one moment. The first line has the number of the
// partition and the time.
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
	started := false
	err = snapshot.Read(r.Context(), out.client.setUrgent, func(page partition.Page) error {
		if !started {
			started = true
			setLastTransaction(w.Header(), page.TxnAge)
			fmt.Fprintf(out.buf, `{"event":"snapshot","partition":%d,"cluster":%q,"time":%q,"end":%q}`,
				l.Partitions[0], page.Cluster, time.Now().UTC().Format(time.RFC3339), snapshotEnd)
		}
		return out.writeItems(page.Items)
	})
	if !started {
		return err
	}
	if err == nil {
		out.buf.WriteString(snapshotEnd + "\n")
	}
	return out.finish(err)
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
