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
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/httpapi/record/lines"
)

// A backup reads from all primaries at once, but its file has one partition after the other. So each partition
// goes into a spool first, as fast as its node sends it:
//
//	primary 1  ->  spool  \
//	primary 2  ->  spool  ->  one at a time: checksum, compression  ->  the caller's writer
//	primary 3  ->  spool  /
//
// A stream asks for its next partition only when the last one is written. So while the caller's writer stands,
// no request is open, and no node keeps a snapshot for it.
//
// If a partition does not fit into its spool, the stream drops it. From then on it waits for its turn first, and
// reads straight into the caller's writer. This leaves the spools' budget to as many streams as it is enough for.

// BackupOptions are the options of BackupWith. The zero BackupOptions are for all keys.
type BackupOptions struct {
	// Prefix limits the backup to the keys that begin with it. The nodes read no others, and the Client needs
	// no permission for them.
	Prefix string
	// TempDir is where partitions wait until it is their turn to be written. Together they take at most 5 % of
	// its free space, and 4 GiB. "": os.TempDir. If that is too little, the backup is only slower.
	TempDir string
	// Progress, if not nil, is called after each partition.
	Progress func(partitions, of, keys int)
}

// Backup writes all data of the cluster to w, in the form that OpenBackup reads, and returns the number of
// keys. If a node fails, it goes on through another one. It calls progress after each partition. w may be slow.
func (c *Client) Backup(ctx context.Context, w io.Writer, progress func(partitions, of, keys int)) (keys int, err error) {
	return c.BackupWith(ctx, w, BackupOptions{Progress: progress})
}

// BackupWith is Backup with options.
func (c *Client) BackupWith(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	cluster, err := c.findPrimaries(ctx)
	if err != nil {
		return 0, err
	}
	out, err := newBackupWriter(w)
	if err != nil {
		return 0, err
	}
	now := time.Now().UTC().Truncate(time.Second)
	out.mark(&mark{
		Event: "backup", Format: backupFormat, Cluster: cluster.cluster, Partitions: len(cluster.of), Prefix: []byte(options.Prefix), Time: &now,
	})

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	b := backup{BackupOptions: options, cluster: cluster, budget: newSpoolBudget(options.TempDir), turns: make(chan turn)}
	go func() {
		err = b.readAll(ctx)
		close(b.turns)
	}()
	done := 0
	for t := range b.turns {
		written, failure := t.write(out)
		if out.endLine(); out.err != nil {
			cancel()
		}
		if failure == nil {
			done, keys = done+1, keys+written
		}
		t.done <- failure
		if failure == nil && options.Progress != nil {
			options.Progress(done, len(cluster.of), keys)
		}
	}
	switch {
	case out.err != nil:
		return 0, out.err
	case err != nil:
		return 0, err
	}
	return keys, out.end(keys)
}

// backup is the reading side of BackupWith.
type backup struct {
	BackupOptions
	cluster *primaries
	budget  *spoolBudget
	turns   chan turn
}

// turn is a stream's request to write one partition.
type turn struct {
	write func(io.Writer) (keys int, err error)
	done  chan error
}

// readAll reads all partitions, and returns when all are written or one has failed for good.
func (b *backup) readAll(ctx context.Context) error {
	unread := make(map[*primary]chan int)
	for _, node := range b.cluster.primaries {
		unread[node] = make(chan int, len(node.partitions))
		for _, p := range node.partitions {
			unread[node] <- p
		}
		close(unread[node])
	}
	streams, ctx := errgroup.WithContext(ctx)
	streams.SetLimit(maxStreams)
	for range streamsPerPrimary { // each primary gets one before any gets two
		for _, node := range b.cluster.primaries {
			streams.Go(func() error { return b.readEach(ctx, b.cluster.startingAt(node), unread[node]) })
		}
	}
	return streams.Wait()
}

// readEach reads partitions, one after the other, until there are no more.
func (b *backup) readEach(ctx context.Context, nodes *nodesInTurn, partitions <-chan int) error {
	read := b.readSpooled
	for p := range partitions {
		for err := read(ctx, nodes, p); err != nil; err = read(ctx, nodes, p) {
			if err == errSpoolFull {
				read = b.readDirectly
			} else if err = nodes.next(ctx, err); err != nil {
				return err
			}
		}
		nodes.answered(ctx)
	}
	return nil
}

var errSpoolFull = errors.New("the partition does not fit into its spool")

// readSpooled makes one attempt at a partition, and returns when it is written.
func (b *backup) readSpooled(ctx context.Context, nodes *nodesInTurn, p int) error {
	response, err := b.open(ctx, nodes, p)
	if err != nil {
		return err
	}
	defer response.close()
	spooled := &spool{budget: b.budget}
	defer spooled.close()
	spooled.add(response.head)
	for buffer := make([]byte, 64<<10); err == nil; {
		if spooled.full {
			return errSpoolFull
		}
		var n int
		n, err = response.Read(buffer)
		spooled.add(buffer[:n])
	}
	if err != io.EOF {
		return err
	}
	return b.inTurn(nodes, func(w io.Writer) (int, error) {
		_, err := io.Copy(w, spooled.reader())
		return response.keys, err
	})
}

// readDirectly is readSpooled without a spool. After an error, a part may be written.
func (b *backup) readDirectly(ctx context.Context, nodes *nodesInTurn, p int) error {
	return b.inTurn(nodes, func(w io.Writer) (int, error) {
		asked := time.Now()
		response, err := b.open(ctx, nodes, p)
		nodes.begun = nodes.begun.Add(-time.Since(asked)) // this part of the turn does count against the nodes
		if err != nil {
			return 0, err
		}
		defer response.close()
		_, err = io.Copy(w, io.MultiReader(bytes.NewReader(response.head), response))
		return response.keys, err
	})
}

// open asks the present node for a partition. The caller closes the response.
func (b *backup) open(ctx context.Context, nodes *nodesInTurn, p int) (*snapshotResponse, error) {
	response, err := nodes.now(ctx).snapshot(ctx, p, b.Prefix)
	if err == nil && (response.mark.Event != "snapshot" || response.mark.Cluster != b.cluster.cluster) {
		response.close()
		return nil, response.request.fail(errors.New("the node has joined or left a cluster"), false)
	}
	return response, err
}

// inTurn has BackupWith call write, and returns its error.
func (b *backup) inTurn(nodes *nodesInTurn, write func(io.Writer) (keys int, err error)) error {
	t, waiting := turn{write, make(chan error)}, time.Now()
	b.turns <- t
	err := <-t.done
	nodes.begun = nodes.begun.Add(time.Since(waiting)) // the nodes are not to blame for a slow writer
	return err
}

// snapshotResponse reads the records that a node sends of a partition. It returns io.EOF only if they are
// complete.
type snapshotResponse struct {
	request   call
	partition int
	head      []byte // the first line
	mark      mark   // what it says
	keys      int    // that were read

	body    io.Closer
	in      *bufio.Reader
	silence silence
	line    int    // bytes since the end of the last line
	tail    []byte // the last bytes
	err     error  // of the last Read
}

// snapshot asks for the records that a partition has at one moment. The caller closes the response.
func (c *Client) snapshot(ctx context.Context, p int, prefix string) (*snapshotResponse, error) {
	s := &snapshotResponse{partition: p, request: call{method: http.MethodGet, path: "/db", query: "snapshot&partition=" + strconv.Itoa(p)}}
	if prefix != "" {
		s.request.query += "&prefix=" + url.QueryEscape(prefix)
	}
	ctx, s.silence = untilSilent(ctx, answerSilence)
	resp, err := c.do(ctx, s.request)
	if err != nil {
		s.silence.end()
		if refusal := new(Error); prefix != "" && errors.As(err, &refusal) && refusal.Status == http.StatusBadRequest {
			refusal.Detail = "a node has an older release, which cannot back up a prefix: upgrade it first; it says: " + refusal.Detail
		}
		return nil, err
	}
	s.body, s.in = resp.Body, bufio.NewReader(resp.Body)
	head, err := lines.Read(s.in)
	if s.head = bytes.Clone(head); err == nil {
		err = json.Unmarshal(s.head, &s.mark)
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
	s.silence.Reset(answerSilence)
	n, s.err = s.in.Read(p)
	s.silence.Stop() // the caller may be slow

	read, ending := p[:n], len(s.mark.End)+1
	s.keys += bytes.Count(read, []byte("\n"))
	if s.line += n; bytes.IndexByte(read, '\n') >= 0 {
		s.line = n - 1 - bytes.LastIndexByte(read, '\n')
	}
	s.tail = append(s.tail[max(len(s.tail)-ending, 0):], read[max(n-ending, 0):]...)
	switch {
	case s.line > lines.MaxBytes:
		s.err = s.fail(fmt.Errorf("the line is %w", lines.ErrTooLong))
	case s.err == io.EOF && !s.mark.endsWith(s.tail):
		s.err = s.fail(io.ErrUnexpectedEOF)
	case s.err != nil && s.err != io.EOF:
		s.err = s.fail(s.err)
	}
	return n, s.err
}

func (s *snapshotResponse) fail(err error) error {
	return s.request.fail(fmt.Errorf("read partition %d: %w", s.partition, err), false)
}

func (s *snapshotResponse) close() {
	s.body.Close()
	s.silence.end()
}
