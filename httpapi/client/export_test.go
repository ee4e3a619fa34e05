package client

import "time"

// SetWallClock replaces the wall clock by which c times its locks.
func (c *Client) SetWallClock(now func() time.Time) { c.cluster.pool.wallClock = now }

// AgeTLSFiles makes c's last read of its TLS files older by d.
func (c *Client) AgeTLSFiles(d time.Duration) {
	f := c.cluster.pool.tlsFiles
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checkedAt = f.checkedAt.Add(-d)
}

const RebalanceAfter = rebalanceAfter

// Dials returns how many connections c has opened.
func (c *Client) Dials() uint64 { return c.cluster.pool.dials.Load() }
