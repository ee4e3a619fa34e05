package client

import "time"

// SetWallClock replaces the wall clock by which c times its locks.
func (c *Client) SetWallClock(now func() time.Time) { c.wallClock = now }
