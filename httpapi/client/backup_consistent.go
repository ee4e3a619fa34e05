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
	"pipelinedht/partition"
)

// ErrViewLost means that a consistent backup could not be finished, because a node has failed or run low on space while
// it was read. What has been written is not a complete backup, and OpenBackup refuses it. A new backup may succeed.
var ErrViewLost = errors.New("the consistent backup is incomplete")

const (
	// maxBackupAttempts is how often a consistent backup begins, if its output can be rewound.
	maxBackupAttempts = 4
	// renewInterval is well below the minute after which a node may give the place of idle views to another backup.
	renewInterval = 15 * time.Second
	// openTimeout is how long one node may take to open the views, and notifyTimeout to renew or release them.
	openTimeout, notifyTimeout = 25 * time.Second, 3 * time.Second
	// releaseTimeout is how long a backup that has ended tries to free its views. Nodes do so by themselves later.
	releaseTimeout = 2 * notifyTimeout
)

var errLevelRose = fmt.Errorf("%w: the cluster was upgraded meanwhile, and now has transactions", ErrViewLost)

// backUpConsistently is BackupWith with BackupOptions.Consistent.
func (c *Client) backUpConsistently(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	for attempt := 1; ; attempt++ {
		keys, err = c.tryConsistently(ctx, w, options)
		if !errors.Is(err, ErrViewLost) || options.Rewind == nil || attempt == maxBackupAttempts {
			return keys, err
		}
		if err := options.Rewind(err); err != nil {
			return 0, err
		}
	}
}

func (c *Client) tryConsistently(ctx context.Context, w io.Writer, options BackupOptions) (keys int, err error) {
	cluster, err := c.findPrimaries(ctx)
	if err != nil {
		return 0, err
	}
	b := &backup{BackupOptions: options, cluster: cluster}
	views, err := openViews(ctx, cluster)
	if err != nil {
		return 0, err
	}
	if views == nil { // without transactions every backup is consistent; backup.open checks that this stays so
		return b.writeTo(ctx, w)
	}
	b.views = views.Views

	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for sleep(renewing, renewInterval); renewing.Err() == nil; sleep(renewing, renewInterval) {
			views.notify(renewing, http.MethodPatch, renewInterval)
		}
	})
	defer func() {
		stop()
		renewer.Wait()
		views.notify(context.WithoutCancel(ctx), http.MethodDelete, releaseTimeout)
	}()
	keys, err = b.writeTo(ctx, w)
	if hasCode(err, errcode.ViewLost) {
		err = fmt.Errorf("%w: %w", ErrViewLost, err)
	}
	return keys, err
}

// backupViews is the response to POST /dht/backup.
type backupViews struct {
	ID    string   `json:"id"`
	Views []string `json:"views"` // by partition

	nodes *rotation
}

// openViews opens the views of a consistent backup. It returns nil if the cluster is too old to have transactions.
func openViews(ctx context.Context, cluster *primaries) (*backupViews, error) {
	views := &backupViews{nodes: cluster.startingAt(new(primary))}
	for {
		isOld, err := views.open(ctx, len(cluster.byPartition))
		switch {
		case err == nil && isOld:
			return nil, nil
		case err == nil:
			return views, nil
		}
		if err = views.nodes.advance(ctx, err); err != nil {
			return nil, err
		}
	}
}

func (c *Client) hasPeerWithoutTransactions(ctx context.Context) (bool, error) {
	type peer struct {
		Level partition.Level `json:"level"`
	}
	ring, err := readJSON[struct {
		Peers []peer `json:"peers"`
	}](ctx, c, "/dht/ring", "")
	return slices.ContainsFunc(ring.Peers, func(p peer) bool { return p.Level < partition.TxnLevel }), err
}

// open makes one attempt, at the current node.
func (v *backupViews) open(ctx context.Context, partitions int) (isOld bool, err error) {
	node := v.nodes.pick(ctx)
	ctx, idle := withIdleTimeout(ctx, openTimeout)
	defer idle.stop()
	if isOld, err = node.hasPeerWithoutTransactions(ctx); isOld || err != nil {
		return isOld, err
	}
	post := call{method: http.MethodPost, path: "/dht/backup"}
	body, _, err := node.fetch(ctx, post)
	if reqErr, ok := errors.AsType[*Error](err); ok {
		reqErr.Unknown = false // no key has changed, and views that nobody renews are closed
	}
	if err == nil && (json.Unmarshal(body, v) != nil || len(v.Views) != partitions || slices.Contains(v.Views, "")) {
		err = post.fail(errNoNode, false)
	}
	return false, err
}

// notify renews or releases the views, through the first node that responds. A failure shows later, if it matters.
func (v *backupViews) notify(ctx context.Context, method string, timeout time.Duration) {
	request := call{method: method, path: "/dht/backup", query: "id=" + url.QueryEscape(v.ID)}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range v.nodes.addresses {
		callCtx, idle := withIdleTimeout(ctx, notifyTimeout)
		_, _, err := v.nodes.currentNode().fetch(callCtx, request)
		if idle.stop(); err == nil || ctx.Err() != nil {
			return
		}
		v.nodes.current.Add(1)
	}
}
