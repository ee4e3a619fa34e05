package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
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
	out.writeMarker(&marker{
		Event: "backup", Format: backupFormat, Cluster: cluster.cluster, Partitions: len(cluster.byPartition), Prefix: []byte(options.Prefix), Time: &now,
	})

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	b := backup{BackupOptions: options, cluster: cluster, budget: newSpoolBudget(options.TempDir), jobs: make(chan writeJob)}
	go func() {
		err = b.readAll(ctx)
		close(b.jobs)
	}()
	done := 0
	for job := range b.jobs {
		written, writeErr := job.write(out)
		if out.endLine(); out.err != nil {
			cancel()
		}
		if writeErr == nil {
			done, keys = done+1, keys+written
		}
		job.done <- writeErr
		if writeErr == nil && options.Progress != nil {
			options.Progress(done, len(cluster.byPartition), keys)
		}
	}
	switch {
	case out.err != nil:
		return 0, out.err
	case err != nil:
		return 0, err
	}
	return keys, out.finish(keys)
}

// backup is the reading side of BackupWith.
type backup struct {
	BackupOptions
	cluster *primaries
	budget  *spoolBudget
	jobs    chan writeJob
}

// writeJob is a stream's request to write one partition.
type writeJob struct {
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
func (b *backup) readEach(ctx context.Context, nodes *rotation, partitions <-chan int) error {
	read := b.readSpooled
	for p := range partitions {
		for err := read(ctx, nodes, p); err != nil; err = read(ctx, nodes, p) {
			if err == errSpoolFull {
				read = b.readDirectly
			} else if err = nodes.advance(ctx, err); err != nil {
				return err
			}
		}
		nodes.recordSuccess(ctx)
	}
	return nil
}

var errSpoolFull = errors.New("the partition does not fit into its spool")

// readSpooled makes one attempt at a partition, and returns when it is written.
func (b *backup) readSpooled(ctx context.Context, nodes *rotation, p int) error {
	resp, err := b.open(ctx, nodes, p)
	if err != nil {
		return err
	}
	defer resp.close()
	spooled := &spool{budget: b.budget}
	defer spooled.close()
	spooled.add(resp.head)
	for buffer := make([]byte, 64<<10); err == nil; {
		if spooled.full {
			return errSpoolFull
		}
		var n int
		n, err = resp.Read(buffer)
		spooled.add(buffer[:n])
	}
	if err != io.EOF {
		return err
	}
	return b.writeSerially(nodes, func(w io.Writer) (int, error) {
		_, err := io.Copy(w, spooled.reader())
		return resp.keys, err
	})
}

// readDirectly is readSpooled without a spool. After an error, a part may be written.
func (b *backup) readDirectly(ctx context.Context, nodes *rotation, p int) error {
	return b.writeSerially(nodes, func(w io.Writer) (int, error) {
		start := time.Now()
		resp, err := b.open(ctx, nodes, p)
		nodes.start = nodes.start.Add(-time.Since(start)) // this part of the turn does count against the nodes
		if err != nil {
			return 0, err
		}
		defer resp.close()
		_, err = io.Copy(w, io.MultiReader(bytes.NewReader(resp.head), resp))
		return resp.keys, err
	})
}

// open asks the present node for a partition. The caller closes the response.
func (b *backup) open(ctx context.Context, nodes *rotation, p int) (*snapshotResponse, error) {
	resp, err := nodes.pick(ctx).snapshot(ctx, p, b.Prefix)
	if err == nil && (resp.marker.Event != "snapshot" || resp.marker.Cluster != b.cluster.cluster) {
		resp.close()
		return nil, resp.request.fail(errors.New("the node has joined or left a cluster"), false)
	}
	return resp, err
}

// writeSerially has BackupWith call write, and returns its error.
func (b *backup) writeSerially(nodes *rotation, write func(io.Writer) (keys int, err error)) error {
	job, start := writeJob{write, make(chan error)}, time.Now()
	b.jobs <- job
	err := <-job.done
	nodes.start = nodes.start.Add(time.Since(start)) // the nodes are not to blame for a slow writer
	return err
}
