package client

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// RecordBackup tells the cluster that a backup of its state at that time is safely stored. From then on, its status and
// metrics say when the next one is overdue. every is the interval between backups; 0 leaves it unchanged.
func (c *Client) RecordBackup(ctx context.Context, at time.Time, every time.Duration) error {
	query := url.Values{"at": {at.UTC().Format(time.RFC3339Nano)}}
	if every != 0 {
		query.Set("every", every.String())
	}
	_, _, err := c.fetch(ctx, call{method: http.MethodPut, path: "/dht/last-backup", query: query.Encode(), idempotent: true})
	return explainOlderRelease(err)
}

// ForgetBackup tells the cluster to expect no more backups. It needs the permission membership.
func (c *Client) ForgetBackup(ctx context.Context) error {
	_, _, err := c.fetch(ctx, call{method: http.MethodDelete, path: "/dht/last-backup", idempotent: true})
	return explainOlderRelease(err)
}
