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
	plan, err := c.planStreams(ctx)
	if err != nil {
		return 0, err
	}
	b := &backup{BackupOptions: options, plan: plan}
	views, err := openViews(ctx, plan)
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

	client *Client // the fork that has opened them
}

// openViews opens the views of a consistent backup. It returns nil if the cluster is too old to have transactions.
func openViews(ctx context.Context, plan *streamPlan) (*backupViews, error) {
	stream := plan.newStream(nil)
	views := &backupViews{client: stream.client}
	var isOld bool
	err := stream.run(ctx, func(node *Client) (err error) {
		isOld, err = views.open(ctx, node, len(plan.primaries))
		return err
	})
	if isOld || err != nil {
		return nil, err
	}
	return views, nil
}

// open makes one attempt.
func (v *backupViews) open(ctx context.Context, node *Client, partitions int) (isOld bool, err error) {
	l, err := node.readLayout(ctx, idleTimeout) // anew, because a node may have been upgraded or rolled back
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(l.members, func(m *member) bool { return m.Level < partition.TxnLevel }) {
		return true, nil
	}
	ctx, idle := withIdleTimeout(ctx, openTimeout)
	defer idle.stop()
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
	_ = v.client.newRetrier(&request, oneRound).run(ctx, func(node *Client) error {
		ctx, idle := withIdleTimeout(ctx, notifyTimeout)
		defer idle.stop()
		_, _, err := node.fetch(ctx, request)
		return err
	})
}
