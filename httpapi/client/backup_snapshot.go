package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"pipelinedht/httpapi/record/lines"
)

// snapshotResponse reads a partition's snapshot from a node. It returns io.EOF only if the snapshot is complete.
type snapshotResponse struct {
	request   call
	partition int
	head      []byte // the first line
	marker    marker // head, parsed
	keys      int    // records read so far
	// lastTxn is how many milliseconds ago the primary last took part in a transaction, or "none". It is empty for
	// a view.
	lastTxn string

	body      io.Closer
	in        *bufio.Reader
	idle      idleTimer
	lineBytes int    // length of the current line so far
	tail      []byte // the last bytes read, to check against marker.End
	err       error  // the error of the last Read
}

// snapshot requests a point-in-time snapshot of partition p. It reads the given view, or the current state if view is
// empty. The caller closes the response.
func (a *attempt) snapshot(ctx context.Context, p int, prefix, view string) (*snapshotResponse, error) {
	s := &snapshotResponse{partition: p, request: call{method: http.MethodGet, path: "/db", query: "snapshot&partition=" + strconv.Itoa(p)}}
	if prefix != "" {
		s.request.query += "&prefix=" + url.QueryEscape(prefix)
	}
	if view != "" {
		s.request.query += "&view=" + url.QueryEscape(view)
	}

	ctx, s.idle = withIdleTimeout(ctx, idleTimeout)
	resp, err := a.open(ctx, s.request)
	if err != nil {
		s.idle.stop()
		return nil, err
	}

	s.body = resp.Body
	s.in = bufio.NewReader(resp.Body)
	s.lastTxn = resp.Header.Get("DHT-Last-Transaction")

	head, err := lines.Read(s.in)
	s.head = bytes.Clone(head)
	if err == nil {
		err = json.Unmarshal(s.head, &s.marker)
	}
	if err != nil {
		s.close()
		return nil, s.fail(err)
	}
	s.tail = bytes.Clone(head)
	return s, nil
}

// Read implements io.Reader. It returns the lines after the first.
func (s *snapshotResponse) Read(p []byte) (n int, err error) {
	if s.err != nil {
		return 0, s.err
	}

	s.idle.Reset(idleTimeout)
	n, s.err = s.in.Read(p)
	s.idle.Stop() // time spent by a slow caller does not count

	read := p[:n]
	ending := len(s.marker.End) + 1
	s.keys += bytes.Count(read, []byte("\n"))
	s.lineBytes += n
	if bytes.IndexByte(read, '\n') >= 0 {
		s.lineBytes = n - 1 - bytes.LastIndexByte(read, '\n')
	}
	s.tail = append(s.tail[max(len(s.tail)-ending, 0):], read[max(n-ending, 0):]...)

	switch {
	case s.lineBytes > lines.MaxBytes:
		s.err = s.fail(fmt.Errorf("the line is %w", lines.ErrTooLong))
	case s.err == io.EOF && !s.marker.IsLastLine(s.tail):
		s.err = s.fail(io.ErrUnexpectedEOF)
	case s.err != nil && s.err != io.EOF:
		s.err = s.fail(s.err)
	}
	return n, s.err
}

func (s *snapshotResponse) fail(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) { // a node cannot report an error once the response has begun
		err = fmt.Errorf("%w; dht status shows whether a node has failed or a replica is corrupt", err)
	}
	return s.request.fail(fmt.Errorf("cannot read partition %d: %w", s.partition, err), false)
}

func (s *snapshotResponse) close() {
	s.body.Close()
	s.idle.stop()
}
