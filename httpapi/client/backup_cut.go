package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/partition/notify"
)

const (
	// renewInterval is how often the client renews an open Cut (the views that a consistent backup reads). It is well
	// below one minute, after which a node may evict an idle cut to make room for another backup.
	renewInterval = 15 * time.Second
	// openTimeout bounds a request to one node to open a cut. The node tries for 30 s, and only then says why it cannot.
	// notifyTimeout bounds a request to renew or release a cut.
	openTimeout, notifyTimeout = 35 * time.Second, 3 * time.Second
	// releaseTimeout bounds the total time spent releasing a cut. If the release fails, the nodes expire the cut later.
	releaseTimeout = 2 * notifyTimeout
)

// CutOptions configures OpenCut.
type CutOptions struct {
	// Prefix restricts the cut's backups to keys with this prefix.
	Prefix string
	// Since is the Position of an earlier cut. Cut.Increment writes the changes made after that cut. The same Position
	// may be used any number of times.
	Since string
}

// Cut is a set of read-only views, one per partition, in which each transaction is either fully included or fully
// excluded. The views are not taken at one instant: of two single-key writes made while the cut is being opened, it may
// include only the later one. Close a Cut promptly: while it is open, nodes cannot reclaim the disk space of
// overwritten values.
type Cut struct {
	Cluster    string
	Label      string // the cluster label of the node that opened the cut, or ""
	Partitions int
	Time       time.Time // the client's clock just after the cut was opened
	Left       bool      // the node had left its cluster; see OpenedBackup.Left
	// Position identifies this cut, for use as CutOptions.Since of a later cut. It is opaque ASCII, about five bytes per
	// partition.
	Position string
	// WhyFull, if not empty, explains why Increment would write all keys instead of only the changes:
	// CutOptions.Since is unusable.
	WhyFull string
	// RolledBack means that the cluster is known to have been rolled back to before CutOptions.Since.
	RolledBack bool

	prefix  string
	plan    *streamPlan
	opened  openedCut
	session session // the forked session that opened the cut
	close   func()
}

// openedCut is the response to POST /dht/backup.
type openedCut struct {
	ID         string   `json:"id"`
	Views      []string `json:"views"`   // indexed by partition
	Changes    []string `json:"changes"` // indexed by partition, "" if unchanged; nil if the changes are unknown
	Position   string   `json:"position"`
	WhyFull    string   `json:"why_full"`
	RolledBack bool     `json:"rolled_back"`
}

// OpenCut opens a cut for incremental backups. The cut stays open until Close is called or ctx is done. Transactions
// pause while the cut is being opened, usually for milliseconds. The client needs permission to read all keys, even if
// options.Prefix is set.
//
// OpenCut also makes the nodes keep a bounded journal of changed keys for about a week. For a one-off backup, use
// BackupWith instead.
func (c *Client) OpenCut(ctx context.Context, options CutOptions) (*Cut, error) {
	b, err := c.newBackup(ctx, BackupOptions{})
	if err != nil {
		return nil, err
	}
	return b.plan.openCut(ctx, b.left, options, true)
}

func (plan *streamPlan) openCut(ctx context.Context, left bool, options CutOptions, incremental bool) (*Cut, error) {
	stream := plan.newStream(nil)
	cut := &Cut{
		Cluster: plan.cluster, Partitions: len(plan.primaries), Left: left,
		prefix: options.Prefix, plan: plan, session: stream.session,
	}
	err := stream.run(ctx, func(ctx context.Context, node *attempt) error { return cut.open(ctx, node, options.Since, incremental) })
	if err != nil {
		return nil, err
	}

	cut.Time = time.Now()
	cut.Position = cut.opened.Position
	cut.WhyFull = cut.opened.WhyFull
	cut.RolledBack = cut.opened.RolledBack
	cut.renewUntilClose(ctx)
	return cut, nil
}

// open makes one attempt to open the cut through node.
func (cut *Cut) open(ctx context.Context, node *attempt, since string, incremental bool) error {
	post := cut.call(http.MethodPost, url.Values{}, openTimeout)
	if incremental {
		post.query = "incremental=true"
		post.body = []byte(since)
	}
	if err := cut.plan.checkLevel(&post); err != nil {
		return err
	}
	cut.Label = node.cluster.pool.fence.current()
	cut.opened = openedCut{}

	body, _, err := node.fetch(ctx, post)
	if reqErr, ok := errors.AsType[*Error](err); ok {
		reqErr.Unknown = false // safe to retry: the request changes no keys, and an abandoned cut expires
	}
	if err != nil {
		return err
	}

	if json.Unmarshal(body, &cut.opened) != nil || !cut.opened.covers(cut.Partitions) {
		return post.fail(errNoNode, false)
	}
	return nil
}

// call returns a request about the cut. It names the prefix, so that permission for the prefix is enough.
func (cut *Cut) call(method string, query url.Values, timeout time.Duration) call {
	if cut.prefix != "" {
		query.Set("prefix", cut.prefix)
	}
	return call{method: method, path: "/dht/backup", query: query.Encode(), timeout: timeout}
}

func (o *openedCut) covers(partitions int) bool {
	if o.Changes != nil && len(o.Changes) != partitions {
		return false
	}
	return len(o.Views) == partitions && !slices.Contains(o.Views, "")
}

func (cut *Cut) renewUntilClose(ctx context.Context) {
	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for notify.Sleep(renewing, renewInterval) {
			cut.notify(renewing, http.MethodPatch, renewInterval)
		}
		cut.notify(context.WithoutCancel(ctx), http.MethodDelete, releaseTimeout)
	})

	cut.close = func() {
		stop()
		renewer.Wait()
	}
}

// notify renews (PATCH) or releases (DELETE) the cut through the first node that responds. It ignores errors: an
// unreleased cut expires, and reading an expired cut fails with ErrViewLost.
func (cut *Cut) notify(ctx context.Context, method string, timeout time.Duration) {
	request := cut.call(method, url.Values{"id": {cut.opened.ID}}, notifyTimeout)
	request.policy = oneRound
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, _, _ = cut.session.fetch(ctx, request)
}

// Close releases the cut.
func (cut *Cut) Close() { cut.close() }

// Backup is like Client.BackupWith, but reads from the cut and uses CutOptions.Prefix. It may be called more than once.
// After ErrViewLost the caller must open a new cut, so Backup never restarts and never calls options.Rewind.
func (cut *Cut) Backup(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	return cut.write(ctx, w, &backup{BackupOptions: options})
}

// Increment is like Backup, but writes only the keys that were written or deleted after CutOptions.Since. The returned
// count includes deleted keys. A partition whose changes are unknown is written in full. The output belongs in a backup
// repository; it is not a standalone backup, and OpenBackup rejects it.
func (cut *Cut) Increment(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	piece, _ := w.(backupfile.Piece) // only the dht command passes a Piece
	return cut.write(ctx, w, &backup{BackupOptions: options, isIncrement: true, changes: cut.opened.Changes, piece: piece})
}

func (cut *Cut) write(ctx context.Context, w io.Writer, b *backup) (keys int, err error) {
	if b.Prefix != "" && b.Prefix != cut.prefix {
		return 0, fmt.Errorf("BackupOptions.Prefix is %q, but the cut was opened for %q: leave it empty", b.Prefix, cut.prefix)
	}

	b.Prefix = cut.prefix
	b.AllowPartialTransactions = false
	b.plan = cut.plan
	b.left = cut.Left
	b.views = cut.opened.Views

	keys, err = b.writeTo(ctx, w)
	if hasCode(err, errcode.ViewLost) {
		err = fmt.Errorf("%w: %w", ErrViewLost, err)
	}
	return keys, err
}
