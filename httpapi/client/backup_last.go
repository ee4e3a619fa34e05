package client

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

const lastBackupPath = "/dht/last-backup"

// RecordBackup tells the cluster that a backup taken at the given time is safely stored. From then on, the cluster's
// status and metrics show when the next backup is overdue. every is the interval between backups; 0 leaves it
// unchanged. A Client with several addresses tries each of them once.
func (c *Client) RecordBackup(ctx context.Context, at time.Time, every time.Duration) error {
	return c.recordBackup(ctx, url.Values{}, at, every)
}

// RecordBackupOf is like RecordBackup, but the cluster tracks each named repository separately.
func (c *Client) RecordBackupOf(ctx context.Context, repository string, at time.Time, every time.Duration) error {
	return c.recordBackup(ctx, url.Values{"repository": {repository}}, at, every)
}

func (c *Client) recordBackup(ctx context.Context, query url.Values, at time.Time, every time.Duration) error {
	query.Set("at", at.UTC().Format(time.RFC3339Nano))
	if every != 0 {
		query.Set("every", every.String())
	}

	s := c.session()
	put := call{method: http.MethodPut, path: lastBackupPath, query: query.Encode(), idempotent: true}
	if s.failsOver() {
		s = s.fork()          // look up the cluster again, as each backup does
		put.policy = oneRound // waiting would hold up the next backup
		put.timeout = idleTimeout
	}
	_, _, err := s.fetch(ctx, put)
	return err
}

// ForgetBackup tells the cluster to expect no more backups. It needs the "membership" permission.
func (c *Client) ForgetBackup(ctx context.Context) error {
	_, _, err := c.session().fetch(ctx, call{method: http.MethodDelete, path: lastBackupPath})
	return err
}

// ForgetBackupOf is ForgetBackup for one repository.
func (c *Client) ForgetBackupOf(ctx context.Context, repository string) error {
	query := url.Values{"repository": {repository}}
	_, _, err := c.session().fetch(ctx, call{method: http.MethodDelete, path: lastBackupPath, query: query.Encode()})
	return err
}
