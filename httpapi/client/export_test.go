package client

import "time"

// SetWallClock replaces the wall clock by which c times its locks.
func (c *Client) SetWallClock(now func() time.Time) { c.cluster.pool.wallClock = now }

const RebalanceAfter = rebalanceAfter

// Dials returns how many connections c has opened.
func (c *Client) Dials() uint64 { return c.cluster.pool.dials.Load() }
