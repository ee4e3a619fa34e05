package httpapi

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// GET /db lists the keys of which this node is primary. With parameters it lists the keys of the whole
// cluster, in byte order. There are these forms:
//
//	text    a key per line (AppendLine)
//	lines   a record per line, in JSON (package record)
//	array   the keys of this node, in JSON
//	JSON    one object with keys, common prefixes and the cursor of the next page
//
// The last form always comes in pages. The others have the whole listing, unless the client sets a limit. The
// Table returns only pages, and the server keeps nothing between two of them. So a listing of any length
// needs memory for one page.

// listForm is the form of a listing.
type listForm uint8

const (
	formText listForm = iota
	formLines
	formArray
	formJSON
)

// defaultLimit is the number of keys and common prefixes on a page, unless the client sets one.
const defaultLimit = 1000

// lists handles GET /db, except for watches.
type lists struct{ service *kv.Service }

// serve answers GET /db with a list.
func (s *lists) serve(w http.ResponseWriter, r *http.Request, q *listQuery) error {
	l := q.Listing
	if q.snapshot {
		return s.serveSnapshot(w, r, &l)
	}
	form, err := listFormOf(r.Header, l.Values)
	if err != nil {
		return err
	}
	if l.Own && form == formJSON {
		form = formArray
	}
	waitWithoutEnd(w)
	w.Header().Add("Vary", "Accept")
	out := listingWriter{ctx: r.Context(), form: form, values: l.Values, behind: "\n", client: pacedWriter{w: w}}
	out.buf = bufio.NewWriterSize(&out.client, listingBuffer)
	if q.count {
		return s.serveCount(w, r, l, &out)
	}
	paged := form == formJSON || l.Limit > 0
	if paged {
		l.Limit = cmp.Or(l.Limit, defaultLimit)
	}
	scan, err := s.service.Scan(callerOf(s.service, r), l)
	if err != nil {
		return err
	}
	defer scan.Close()
	out.loader, out.client.room = scan.Loader, kv.EncodedPageFactor*scan.PageBytes()
	if paged {
		return servePage(w, r, scan, &out)
	}
	return serveWhole(w, r, scan, &out)
}

// servePage responds with one page. The header Link leads to the next page.
func servePage(w http.ResponseWriter, r *http.Request, scan *kv.Scan, out *listingWriter) error {
	page, err := scan.Next(r.Context())
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", out.contentType())
	if page.Next != nil {
		next := r.URL.Query()
		next.Set("after", positionOf(page.Next))
		// Relative, because a proxy may have this node below a path of its own.
		w.Header().Set("Link", fmt.Sprintf(`<?%s>; rel="next"`, next.Encode()))
	}
	if r.Method == http.MethodHead {
		return nil
	}
	if out.form == formJSON {
		err = out.object(page)
	} else {
		err = out.items(page.Items)
	}
	return out.end(err)
}

// serveWhole streams the whole listing.
func serveWhole(w http.ResponseWriter, r *http.Request, scan *kv.Scan, out *listingWriter) error {
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}
	page, err := scan.Next(r.Context())
	if err != nil {
		return err
	}
	if page.Next != nil {
		// The listing is longer than a page, so it gets no Content-Length. If the server held its beginning
		// back, each slow reader would take the memory of several pages.
		out.client.room = 0
	}
	if out.form == formArray {
		out.buf.WriteByte('[')
	}
	for {
		if err := out.items(page.Items); err != nil || page.Next == nil {
			return out.end(err)
		}
		if page, err = scan.Next(r.Context()); err != nil {
			return out.end(err)
		}
	}
}

// serveSnapshot streams all records that a partition had at one moment. The first line has the number of the
// partition and the time.
func (s *lists) serveSnapshot(w http.ResponseWriter, r *http.Request, l *partition.Listing) error {
	snapshot, err := s.service.Snapshot(callerOf(s.service, r), l.Partitions[0], l.Prefix)
	if err != nil {
		return err
	}
	defer snapshot.Close()
	waitWithoutEnd(w)
	out := listingWriter{
		loader: snapshot.Loader, ctx: r.Context(), form: formLines, values: true, before: "\n",
		// A short snapshot gets a length. A long one would take much memory, and its last line shows that it
		// is complete.
		client: pacedWriter{w: w, room: kv.SmallValue},
	}
	out.buf = bufio.NewWriterSize(&out.client, listingBuffer)
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}
	begun := false
	err = snapshot.Read(r.Context(), out.client.hurry, func(page partition.Page) error {
		if !begun {
			begun = true
			fmt.Fprintf(out.buf, `{"event":"snapshot","partition":%d,"cluster":%q,"time":%q,"end":%q}`,
				l.Partitions[0], page.Cluster, time.Now().UTC().Format(time.RFC3339), snapshotEnd)
		}
		return out.items(page.Items)
	})
	if !begun {
		return err
	}
	if err == nil {
		out.buf.WriteString(snapshotEnd + "\n")
	}
	return out.end(err)
}

// snapshotEnd is added to the last line of a snapshot, and to no other line. The first line announces it. So
// a reader can check that the snapshot is complete, whatever is between the reader and the node. The same
// check works for each partition in a backup. A JSON parser ignores it.
const snapshotEnd = " "

// listingWriter writes a listing in one of its forms.
type listingWriter struct {
	loader kv.Loader
	ctx    context.Context
	form   listForm
	values bool
	before string // text before the next key of formArray, or the next line of formLines
	behind string // text behind each line of formLines
	client pacedWriter
	buf    *bufio.Writer // in front of client; stores its errors
}

func (o *listingWriter) contentType() string {
	return [...]string{
		formText: "text/plain; charset=utf-8", formLines: "application/x-ndjson",
		formArray: "application/json", formJSON: "application/json",
	}[o.form]
}

// items writes keys and common prefixes, one per line, in all forms except formJSON.
func (o *listingWriter) items(items []partition.Listed) error {
	for i := range items {
		switch o.form {
		case formText:
			o.buf.Write(append(AppendLine(o.buf.AvailableBuffer(), items[i].Key), '\r', '\n'))
			continue
		case formArray:
			o.buf.WriteString(o.before)
			writeKey(o.buf, items[i].Key)
			o.before = ",\n"
			continue
		}
		written, err := o.record(o.before, &items[i])
		if err != nil {
			return err
		}
		if written {
			o.buf.WriteString(o.behind)
		}
	}
	return o.buf.Flush()
}

// object writes a page as one JSON object.
func (o *listingWriter) object(page partition.Page) error {
	var keys, prefixes []partition.Listed
	for _, item := range page.Items {
		if item.IsPrefix {
			prefixes = append(prefixes, item)
		} else {
			keys = append(keys, item)
		}
	}
	if o.values {
		before := `{"records":[`
		for i := range keys {
			written, err := o.record(before, &keys[i])
			if err != nil {
				return err
			}
			if written {
				before = ","
			}
		}
		if before != "," {
			o.buf.WriteString(before)
		}
	} else {
		o.keys(`{"keys":[`, keys)
	}
	o.keys(`],"prefixes":[`, prefixes)
	o.buf.WriteByte(']')
	if page.Next != nil {
		o.next(page.Next)
	}
	o.buf.WriteString("}\n")
	return nil
}

// next writes where the next page begins, for the parameter after. Readers of the last release find a key
// that is no text in next64.
func (o *listingWriter) next(key []byte) {
	o.buf.WriteString(`,"next":`)
	if isPlainText(key) && positionOf(key) == string(key) {
		record.WriteString(o.buf, key)
		return
	}
	record.WriteString(o.buf, marked(key))
	o.buf.WriteString(`,"next64":"` + base64.StdEncoding.EncodeToString(key) + `"`)
}

// isPlainText reports whether a key can stand in JSON as it is.
func isPlainText(key []byte) bool { return utf8.Valid(key) && !record.HasC1(key) }

// keys writes keys as elements of an array.
func (o *listingWriter) keys(before string, items []partition.Listed) {
	o.buf.WriteString(before)
	for i, item := range items {
		if i > 0 {
			o.buf.WriteByte(',')
		}
		writeKey(o.buf, item.Key)
	}
}

// writeKey writes a key as a JSON string, or as {"key64":"..."} if it is not UTF-8.
func writeKey(w *bufio.Writer, key []byte) {
	if isPlainText(key) {
		record.WriteString(w, key)
		return
	}
	w.WriteByte('{')
	record.WriteMember(w, "key", key)
	w.WriteByte('}')
}

// record writes before, and then the record of an item. If the key was deleted since the page was made, it
// writes nothing and returns false.
func (o *listingWriter) record(before string, item *partition.Listed) (written bool, err error) {
	err = o.loader.Load(o.ctx, item, func(e kv.Entry) error {
		return o.withRecord(&e, func(r *record.Record) {
			written = true
			o.buf.WriteString(before)
			r.Write(o.buf)
		})
	})
	return written, err
}

// withRecord calls write with the record of an entry.
func (o *listingWriter) withRecord(e *kv.Entry, write func(*record.Record)) error {
	if e.Large {
		o.client.hurry(true)
		defer o.client.hurry(false)
	}
	line := record.Record{Key: string(e.Key), IsPrefix: e.IsPrefix}
	if !e.IsPrefix {
		line.Version, line.Modified, line.TTL = uint64(e.Record.Stamp), modified(e.Record.Stamp), e.TTL
		if o.values {
			c, err := partition.ContentOf(e.Record.Value)
			if err != nil {
				return err
			}
			line.Value, line.Type = c.Bytes, c.MediaType
		}
	}
	write(&line)
	return nil
}

// end sends the rest. If an error comes before the first byte, end returns it, and the client gets it as its
// answer. After that byte the client has got status 200 and a part of the listing. So end breaks the
// connection, which tells the client that the listing is incomplete.
func (o *listingWriter) end(err error) error {
	if err == nil && o.form == formArray {
		o.buf.WriteString("]\n")
	}
	if err == nil {
		err = o.buf.Flush()
	}
	switch {
	case err == nil:
		err = o.client.finish()
	case !o.client.begun:
		o.client.w.Header().Del("Link")
		return err
	}
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

// modified returns the time of a version. Versions may be ahead of the clock. For these it returns the
// present time, because no change can be in the future.
func modified(stamp partition.Stamp) time.Time {
	at, now := time.UnixMicro(int64(stamp)), time.Now()
	if at.After(now) {
		return now
	}
	return at
}

// pacedWriter gives the client answerTimeout for each listingBuffer that it writes. In a hurry, because a
// large value takes memory, it gives pieceTimeout for each pieceBytes.
//
// It holds the beginning of an answer back. If this is the whole answer, it sets a Content-Length, so that
// every reader can check that the answer is complete.
type pacedWriter struct {
	w       http.ResponseWriter
	held    []byte
	room    int  // bytes that may still be held back
	begun   bool // something was sent
	hurried bool
	left    int // until the next deadline
}

func (p *pacedWriter) hurry(on bool) { p.hurried, p.left = on, 0 }

func (p *pacedWriter) Write(b []byte) (int, error) {
	if len(b) <= p.room {
		p.held, p.room = append(p.held, b...), p.room-len(b)
		return len(b), nil
	}
	if err := p.release(); err != nil {
		return 0, err
	}
	return p.send(b)
}

// release sends the bytes that were held back. After it, nothing is held back any more.
func (p *pacedWriter) release() error {
	held := p.held
	p.held, p.room = nil, 0
	for piece := range slices.Chunk(held, listingBuffer) {
		if _, err := p.send(piece); err != nil {
			return err
		}
	}
	return nil
}

// finish sends the rest when the whole answer is written.
func (p *pacedWriter) finish() error {
	if !p.begun {
		p.w.Header().Set("Content-Length", strconv.Itoa(len(p.held)))
	}
	return p.release()
}

func (p *pacedWriter) send(b []byte) (int, error) {
	p.begun = true
	if p.left <= 0 {
		piece, timeout := listingBuffer, answerTimeout
		if p.hurried {
			piece, timeout = pieceBytes, pieceTimeout
		}
		p.left = piece
		// Only the ResponseWriters of tests have no deadlines.
		_ = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(timeout))
	}
	p.left -= len(b)
	return p.w.Write(b)
}

// listingBuffer is how many bytes of a listing are sent at a time.
const listingBuffer = 32 << 10

// AppendLine appends key in the form of the text listing, without CR LF. It writes '%' and the bytes 0 to 31
// and 127 as %XX. In a key with C1 control characters, it also writes all bytes that are not ASCII as %XX. So
// each line is one key, and unescaping the line gives the key back.
func AppendLine(buf, key []byte) []byte {
	const digits = "0123456789ABCDEF"
	hasC1 := record.HasC1(key)
	for _, c := range key {
		if c < 0x20 || c == 0x7f || c == '%' || hasC1 && c >= 0x80 {
			buf = append(buf, '%', digits[c>>4], digits[c&15])
		} else {
			buf = append(buf, c)
		}
	}
	return buf
}
