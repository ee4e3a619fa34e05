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
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

const (
	// renewInterval is well below the minute after which a node may give the place of idle views to another backup.
	renewInterval = 15 * time.Second
	// openTimeout is how long one node may take to open the views, and notifyTimeout to renew or release them.
	openTimeout, notifyTimeout = 25 * time.Second, 3 * time.Second
	// releaseTimeout is how long a backup that has ended tries to free its views. Nodes do so by themselves later.
	releaseTimeout = 2 * notifyTimeout
)

// CutOptions configures OpenCut.
type CutOptions struct {
	// Prefix limits the backups of the cut to the keys that start with it.
	Prefix string
	// Since is the Position of an earlier cut, for Cut.Increment. It may be used any number of times.
	Since string
}

// Cut is a view of the whole cluster that has each transaction whole or not at all. It keeps overwritten values on the
// nodes' disks, so close it soon.
type Cut struct {
	Cluster    string
	Label      string // the cluster label of the node that has opened it, or ""
	Partitions int
	Time       time.Time // just after it was opened, by this machine's clock
	Left       bool      // as in OpenedBackup
	// Position is the CutOptions.Since of a later cut: opaque ASCII, about five bytes for each partition. It is empty if a
	// node has an older release.
	Position string
	// WhyFull, if not empty, says why an increment would have all keys: a node is older, or CutOptions.Since is void.
	WhyFull string

	prefix  string
	plan    *streamPlan
	opened  openedCut // zero if the cluster is too old to have transactions
	session session   // the fork that has opened it
	close   func()
}

// openedCut is the response to POST /dht/backup.
type openedCut struct {
	ID       string   `json:"id"`
	Views    []string `json:"views"`   // by partition
	Changes  []string `json:"changes"` // by partition, "" for an unchanged one; nil: they are not known
	Position string   `json:"position"`
	WhyFull  string   `json:"why_full"`
}

// OpenCut opens a cut for incremental backups, which stays open until Close, or until ctx is done. Transactions pause
// meanwhile, usually for milliseconds. It needs the permission to read all keys, also with a prefix.
//
// For a week from now, the nodes keep a bounded journal of the keys that change. For a single backup, use BackupWith.
func (c *Client) OpenCut(ctx context.Context, options CutOptions) (*Cut, error) {
	return c.openCut(ctx, options, true)
}

func (c *Client) openCut(ctx context.Context, options CutOptions, incremental bool) (*Cut, error) {
	plan, err := c.session().planStreams(ctx)
	if err != nil {
		return nil, err
	}
	left, err := plan.hasLeft(ctx)
	if err != nil {
		return nil, err
	}

	stream := plan.newStream(nil)
	cut := &Cut{
		Cluster: plan.cluster, Partitions: len(plan.primaries), Left: left,
		prefix: options.Prefix, plan: plan, session: stream.session, close: func() {},
	}
	err = stream.run(ctx, func(ctx context.Context, node *attempt) error { return cut.open(ctx, node, options.Since, incremental) })
	if err != nil {
		return nil, err
	}

	cut.Time = time.Now()
	cut.Position = cut.opened.Position
	cut.WhyFull = cut.opened.WhyFull
	if cut.opened.Views != nil {
		cut.renewUntilClose(ctx)
	}
	return cut, nil
}

// open makes one attempt.
func (cut *Cut) open(ctx context.Context, node *attempt, since string, incremental bool) error {
	l, err := node.readLayout(ctx, idleTimeout) // anew, because a node may have been upgraded or rolled back
	if err != nil {
		return err
	}
	cut.Label = node.cluster.pool.fence.current()
	cut.opened = openedCut{}

	post := call{method: http.MethodPost, path: "/dht/backup", timeout: openTimeout}
	older := l.memberBelow(partition.IncrementLevel)
	switch {
	case older != nil:
		cut.opened.WhyFull = fmt.Sprintf("node %s has an older release", older.Name)
	case incremental:
		post.query = "incremental=true"
		post.body = []byte(since)
	}
	if l.memberBelow(partition.TxnLevel) != nil {
		return nil // without transactions every backup is consistent; backup.open checks that this stays so
	}

	body, _, err := node.fetch(ctx, post)
	if reqErr, ok := errors.AsType[*Error](err); ok {
		reqErr.Unknown = false // no key has changed, and views that nobody renews are closed
	}
	if err != nil {
		return err
	}

	if json.Unmarshal(body, &cut.opened) != nil || !cut.opened.covers(cut.Partitions) {
		return post.fail(errNoNode, false)
	}
	return nil
}

// memberBelow returns a member whose release lacks a feature level, or nil.
func (l *layout) memberBelow(level partition.Level) *member {
	for _, m := range l.members {
		if m.Level < level {
			return m
		}
	}
	return nil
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

// notify renews or releases the views, through the first node that responds. A failure shows later, if it matters.
func (cut *Cut) notify(ctx context.Context, method string, timeout time.Duration) {
	request := call{method: method, path: "/dht/backup", query: "id=" + url.QueryEscape(cut.opened.ID), policy: oneRound, timeout: notifyTimeout}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, _, _ = cut.session.fetch(ctx, request)
}

// Close releases the cut.
func (cut *Cut) Close() { cut.close() }

// Backup is Client.BackupWith for the keys of the cut. It may be repeated, but after ErrViewLost only a new cut helps. So
// options.Rewind is never called. The prefix is that of CutOptions.
func (cut *Cut) Backup(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	return cut.write(ctx, w, &backup{BackupOptions: options})
}

// Increment is like Backup, but writes only the keys that were written or deleted after CutOptions.Since, and counts both.
// A partition whose changes are not known is written whole. The result is a part of a repository, which OpenBackup refuses.
func (cut *Cut) Increment(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	piece, isPiece := w.(backupfile.Piece) // only the command line writes those
	if isPiece && cut.plan.level < partition.PieceLevel {
		return 0, backupfile.ErrNoPieces
	}
	return cut.write(ctx, w, &backup{BackupOptions: options, isIncrement: true, changes: cut.opened.Changes, piece: piece})
}

func (cut *Cut) write(ctx context.Context, w io.Writer, b *backup) (keys int, err error) {
	if b.Prefix != "" && b.Prefix != cut.prefix {
		return 0, fmt.Errorf("BackupOptions.Prefix is %q, but the cut was opened for %q: leave it empty", b.Prefix, cut.prefix)
	}

	b.Prefix = cut.prefix
	b.Consistent = true
	b.plan = cut.plan
	b.left = cut.Left
	b.views = cut.opened.Views

	keys, err = b.writeTo(ctx, w)
	if hasCode(err, errcode.ViewLost) {
		err = fmt.Errorf("%w: %w", ErrViewLost, err)
	}
	return keys, err
}
